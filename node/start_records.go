package node

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// startRecords detects disk rollbacks. Each start of a store has a unique, increasing ID. Nodes
// persist the latest start ID that they have seen of every peer, so a store that was restored from
// an older snapshot meets peers that know a start which it does not.
type startRecords struct {
	node *instance

	mu         sync.Mutex           // guards the fields below
	confirmed  map[ring.NodeID]bool // has the peers that accept this process; true if one has recorded its start
	rolledBack bool                 // this store was rolled back
	asked      bool                 // confirmStart has ended
}

var _ peer.StartRecords = (*startRecords)(nil)

func (r *startRecords) Starts() []uint64 { return r.node.store.Starts() }

// RecordPeerStarts checks a peer's start IDs (newest first) against the recorded one, and records
// the newest. It takes no lock, so that a stalled disk blocks only the calls that must write.
func (r *startRecords) RecordPeerStarts(of ring.NodeID, starts []uint64) (uint64, error) {
	if err := r.node.checkNotRunning(of, starts); err != nil {
		return 0, err
	}

	key := "start/" + string(of)
	recorded := uint64(0)
	stored, err := r.node.store.GetMeta(key)
	if len(stored) == 8 {
		recorded = binary.BigEndian.Uint64(stored)
	}
	if storage.WasRolledBack(starts, recorded) {
		return recorded, errors.New("its disk was rolled back to an earlier state; it is being notified")
	}

	// The upper half of an ID increases with each start; the lower half is random.
	isNewer := len(starts) > 0 && starts[0]>>32 >= recorded>>32 && starts[0] != recorded
	_, isKnown := r.node.members.PeerAddrOf(of) // nothing is kept for unknown nodes
	// Waiting for a stalled disk would keep the peer from connecting, and from learning of the stall.
	if err == nil && isKnown && isNewer && r.node.checkDisk() == nil {
		err = r.node.store.PutMeta(key, binary.BigEndian.AppendUint64(nil, starts[0]))
		if err == nil {
			return starts[0], nil
		}
	}
	if err != nil {
		// The start stays unconfirmed, which costs the peer at most a new incarnation.
		r.node.log.Warn("cannot record the start of a peer", "node", of, "error", err)
	}
	return recorded, nil
}

// CheckOwnStart receives the latest start ID that a peer has recorded for this node.
func (r *startRecords) CheckOwnStart(by ring.NodeID, last uint64) {
	forgot, err := r.node.store.CheckRollback(last)
	if err != nil {
		r.node.log.Error("this store was rolled back to an earlier state", "seen_by", by, "error", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rolledBack = r.rolledBack || forgot
	if r.confirmed == nil {
		r.confirmed = make(map[ring.NodeID]bool)
	}
	r.confirmed[by] = !forgot && last == r.node.store.Starts()[0]
}

// HandleDuplicate stops this node, unless its cluster has accepted it, and the refusal may therefore come
// from a clone. A known copy must remain accepted by some peer: the rest of its clone may have exited.
func (r *startRecords) HandleDuplicate(by ring.NodeID, refusal string) {
	isCopy := r.node.store.CopyID() != 0
	r.mu.Lock()
	if isCopy {
		delete(r.confirmed, by)
	}
	hasChangedStarts := r.rolledBack // so the peer may have taken this process for two
	r.mu.Unlock()

	if !hasChangedStarts && !r.isAccepted() {
		r.node.members.StopAsDuplicate(r.node.names.ReplaceIDs(refusal))
	}
}

// isAccepted reports whether this node has asked its peers at its start, and one of them accepts it.
func (r *startRecords) isAccepted() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.asked && len(r.confirmed) > 0
}

func (r *startRecords) markAsked() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked = true
}

// countConfirmations counts the nodes that have recorded this start.
func (r *startRecords) countConfirmations() (n int, forgot bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, yes := range r.confirmed {
		if yes {
			n++
		}
	}
	return n, r.rolledBack
}

// confirmStartTimeout bounds how long a start waits for the other members.
const confirmStartTimeout = 500 * time.Millisecond

// confirmStartMethod only waits for a connection, because a start is recorded during the hello.
var confirmStartMethod = rpc.Method[struct{}, struct{}]{ID: rpc.ConfirmStart}

func handleConfirmStart(context.Context, ring.NodeID, struct{}) (struct{}, error) {
	return struct{}{}, nil
}

// confirmStart has the other members record this start before the store continues with its old
// incarnation. Any two majorities intersect, so a store that was rolled back meets a member that
// has seen a later start. If too few members respond, the store takes a new incarnation. An error
// means that the store was rolled back, or that this node is already running.
func (in *instance) confirmStart(layout *ring.Layout) error {
	defer in.starts.markAsked()
	if layout == nil {
		return nil // it has issued no dots
	}
	ctx, cancel := context.WithTimeout(context.Background(), confirmStartTimeout)
	defer cancel()
	answers := make(chan struct{}, len(layout.Members()))
	others := 0
	for _, m := range layout.Members() {
		if m.ID == in.store.NodeID() {
			continue
		}
		others++
		go func() {
			_, err := confirmStartMethod.Call(ctx, in.rpc, m.ID, struct{}{})
			if err != nil {
				in.log.Debug("a member does not confirm this start", "node", m.Name, "error", err)
			}
			answers <- struct{}{}
		}()
	}
	confirmed := 0
	forgot := false
	majority := others/2 + 1
	for pending := others; pending > 0 && confirmed < majority; pending-- {
		<-answers
		confirmed, forgot = in.starts.countConfirmations()
	}
	select {
	case err := <-in.members.Failed():
		return in.recordDuplicate(err)
	default:
	}
	switch {
	case forgot:
		return errors.New("the disk was rolled back to an earlier state")
	case others > 0 && confirmed < majority:
		in.store.RotateIncarnation()
	}
	return nil
}
