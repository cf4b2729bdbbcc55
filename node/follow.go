package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/rondodb/rondo/ring"
)

// watchClusterChanges reacts to changes in the cluster until ctx ends: a new layout, a node that
// has come up, or another process with this node's ID.
func (in *instance) watchClusterChanges(ctx context.Context) {
	retry := time.NewTicker(followRetry)
	defer retry.Stop()
	startChecked := in.members.StartChecked()

	var progress layoutProgress
	connected := map[ring.NodeID]bool{}
	hasData := false
	in.applyLayout(ctx, &progress)
	readiness := readinessLog{log: in.log, nextWarning: time.Now().Add(firstReadinessWarning)}
	for {
		if !hasData {
			hasData = in.announceIfHasHeldKeys(ctx)
		}
		in.connectToNewPeers(connected)
		in.applyLayout(ctx, &progress)
		ready, reason := in.Ready()
		if !in.draining.Load() { // a shutdown has its own messages
			readiness.record(ready, reason)
		}

		select {
		case <-ctx.Done():
			return
		case err := <-in.members.Failed():
			in.reportFatalError(in.recordDuplicate(err))
		case <-in.members.Changes():
			in.topology.Wake()
			in.applyLayout(ctx, &progress)
		case <-startChecked:
			startChecked = nil
			progress.startChecked = true
		case <-retry.C:
		}
	}
}

// layoutProgress records what applyLayout has done so far.
type layoutProgress struct {
	applied       *ring.Layout // the last layout that the other components were notified of
	indexRevision uint64       // the layout revision whose field indexes the store has
	formed        bool         // the channel formed is closed
	startChecked  bool         // see gossip.Membership.StartChecked
}

// applyLayout passes changes of the current layout on to the store and the other components.
func (in *instance) applyLayout(ctx context.Context, progress *layoutProgress) {
	layout := in.members.Layout()
	if layout == nil {
		return
	}

	if layout.Revision() != progress.indexRevision {
		in.purger.LayoutChanged()
		err := in.store.Indexes().SetIndexes(in.wantedIndexes())
		if err == nil {
			progress.indexRevision = layout.Revision()
		} else if ctx.Err() == nil {
			in.log.Warn("cannot update the indexes; retrying", "error", err)
		}
	}
	if !progress.formed && progress.startChecked {
		progress.formed = true
		close(in.formed)
	}
	if progress.applied == nil || layout.Version() != progress.applied.Version() {
		progress.applied = layout
		in.repairer.LayoutChanged()
		in.topology.Wake()
	}
}

// readinessLog logs when a node becomes ready or stops being so, and repeats the reason while it is not.
type readinessLog struct {
	log         *slog.Logger
	wasReady    bool
	nextWarning time.Time
}

func (l *readinessLog) record(ready bool, reason string) {
	warningDue := l.wasReady || !time.Now().Before(l.nextWarning)
	switch {
	case ready && !l.wasReady:
		l.log.Info("the node is ready")
	case !ready && warningDue:
		l.log.Warn("the node is not ready", "reason", reason)
		l.nextWarning = time.Now().Add(readinessWarningInterval)
	}
	l.wasReady = ready
}

// announceIfHasHeldKeys tells the membership if the store has ever held keys, and reports whether
// it has.
func (in *instance) announceIfHasHeldKeys(ctx context.Context) bool {
	used, err := in.store.HasHeldKeys()
	if err != nil && ctx.Err() == nil {
		in.log.Warn("cannot determine whether the store has held keys; retrying", "error", err)
	} else if used {
		in.members.MarkHasData()
	}
	return used
}

// connectToNewPeers connects to every node that has come up since the last call. That node then
// learns immediately that this one is reachable, and resumes sending it requests.
func (in *instance) connectToNewPeers(connected map[ring.NodeID]bool) {
	for _, other := range in.members.Nodes() {
		alive := isCallable(other) && other.ID != in.store.NodeID()
		if alive && !connected[other.ID] {
			// It may have connected before gossip reported it as alive.
			in.repairer.NodeConnected(other.ID)
			if err := in.client.Connect(other.ID); err != nil {
				in.log.Debug("cannot connect to a peer; requests will retry", "node", other.Name, "error", err)
			}
		}
		if alive {
			in.client.Monitor(other.ID) // so that its health is known without requests
		}
		connected[other.ID] = alive
	}
}

// cannotConnect reports whether a node is listed as down because dials fail. Requests to one that has just
// returned wait for its connection instead.
func (in *instance) cannotConnect(id ring.NodeID) bool {
	return in.members.CannotConnect(id) && !in.client.IsReconnecting(id)
}

// onPeerConnected is called when another node has connected.
func (in *instance) onPeerConnected(id ring.NodeID) {
	if _, known := in.members.PeerAddrOf(id); !known {
		return // keep no state for nodes that gossip does not know
	}
	in.coordinator.NodeConnected(id)
	in.repairer.NodeConnected(id)
	if err := in.client.Connect(id); err != nil {
		in.log.Debug("cannot connect back to a peer; requests will retry", "node", id, "error", err)
	}
}

const (
	firstReadinessWarning    = 10 * time.Second // until the first warning that the node is not ready
	readinessWarningInterval = 5 * time.Minute  // between later warnings
	followRetry              = time.Second      // between retries of failed steps
)

// agreedReplicaCounts lists every replication factor with which a key may ever have been written,
// or returns nil if that is unknown. The bucket settings record them, but after a disk rollback
// this node's layout may be outdated, so all members must have the same layout.
func (in *instance) agreedReplicaCounts() []int {
	layout := in.members.Layout()
	if layout == nil || len(layout.Members()) == 1 {
		return nil
	}
	if !in.members.AllMembersHaveLayout(layout) {
		return nil
	}
	_, used := in.buckets.ReplicaCounts(layout)
	return used
}
