package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// Gossip takes a few rounds to announce a new layout to every node, and each node then has to fetch
// it. Meanwhile, requests wait for nodes with different versions to catch up. So a node that adopts
// a layout also pushes it to some nodes that do not announce it yet: to many if this node's
// proposer learned the layout, otherwise to a few, in case the first node could not reach them.
// This is only an optimization: the remaining nodes learn of the layout through gossip.

// The number of nodes that a layout is pushed to.
const (
	fanoutChosen    = 32 // for a layout from AdoptLayout
	fanoutForwarded = 3  // for a layout from another node
)

// syncLayoutMethod carries encoded layouts: see serveLayout.
var syncLayoutMethod = rpc.Method[[]byte, []byte]{ID: rpc.SyncLayout, Timeout: callTimeout}

// serveLayout serves a node that fetches the layout, or pushes its own as the payload. It first
// adopts the pushed layout if that is newer and of the same ring. It returns the encoded current
// layout, or nil if there is none or the sender already has it. The caller owns the result.
// serveLayout blocks while it writes to disk.
func (lm *layoutManager) serveLayout(payload []byte) ([]byte, error) {
	if len(payload) > 0 {
		if err := lm.receiveLayout(payload); err != nil {
			return nil, fmt.Errorf("receive layout: %w", err)
		}
	}
	l := lm.layout()
	if l == nil || isEncodingOf(payload, l) {
		return nil, nil
	}
	return l.Encode(), nil
}

// receiveLayout processes an encoded layout from another node. A node without a ring ignores it: it
// chooses itself which ring to follow.
func (lm *layoutManager) receiveLayout(b []byte) error {
	own := lm.layout()
	switch {
	case own == nil || isEncodingOf(b, own):
		return nil
	case len(b) > maxFormMessage:
		return fmt.Errorf("message of %d bytes is too large", len(b))
	}

	l, err := ring.DecodeReusing(own, b)
	if err != nil {
		return err
	}
	if err := lm.table.checkRunning(); err != nil {
		return err
	}
	if _, err := lm.adoptReceivedLayout(l, "pushed by another node"); err != nil {
		lm.wakeLayout.Notify() // to retry
		return err
	}
	return nil
}

// isEncodingOf reports whether b is the encoding of l.
func isEncodingOf(b []byte, l *ring.Layout) bool { return bytes.Equal(b, l.Encode()) }

// broadcastLoop pushes each layout that this node adopts to other nodes.
func (lm *layoutManager) broadcastLoop() {
	for {
		select {
		case <-lm.ctx.Done():
			return
		case <-lm.wakeBroadcast:
		}
		l := lm.layout()
		for _, n := range lm.broadcastTargets(l) {
			lm.loops.Go(func() { lm.pushLayout(n, l.Encode()) })
		}
	}
}

// broadcastTargets chooses the nodes to send a layout to: live nodes of the ring that do not
// announce this layout or a newer one.
func (lm *layoutManager) broadcastTargets(l *ring.Layout) []*nodeState {
	v := lm.table.currentView()
	var out []*nodeState
	for _, id := range v.ids {
		n := v.nodes[id]
		// A member that has just formed the ring may not have announced it yet.
		sameRing := n.meta.ClusterID == l.ClusterID() || isMemberOrJoining(l, id)
		livePeer := id != lm.config.Self && n.up
		if livePeer && sameRing && n.newestPosition().before(positionOf(l)) {
			out = append(out, n)
		}
	}

	lm.shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	fanout := fanoutForwarded
	if lm.chosenRevision.Load() >= l.Revision() {
		fanout = fanoutChosen
	}
	return out[:min(len(out), fanout)]
}

// pushLayout pushes a layout to one node. A failure is harmless, so it is only logged.
func (lm *layoutManager) pushLayout(to *nodeState, layout []byte) {
	err := lm.exchangeLayout(to, layout)
	if err != nil && !errors.Is(err, context.Canceled) {
		lm.log.Debug("cannot push the layout to a node; gossip will deliver it", "node", to.Name, "error", err)
	}
}

// exchangeLayout sends a layout to one node, and adopts the newer one that it may return.
func (lm *layoutManager) exchangeLayout(to *nodeState, layout []byte) error {
	response, err := syncLayoutMethod.Call(lm.ctx, lm.config.RPC, to.ID, layout)
	if err != nil || len(response) == 0 {
		return err
	}
	l, err := ring.DecodeReusing(lm.layout(), response)
	if err != nil {
		return err
	}
	_, err = lm.adoptReceivedLayout(l, "returned by "+to.Name)
	return err
}
