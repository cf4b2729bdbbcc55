package topology

import (
	"context"
	"sync"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// A proposer can miss the result of its proposal: another proposer may complete it, and the ring may
// advance further before the first one hears of it. The newest layout does not show whether it includes
// the change, because a later change may have reverted it. Proposing it again could, for example,
// restore a permission that was revoked meanwhile.
//
// The voters know the answer. A revision is chosen only by voters that have the previous one, so a
// majority has seen each revision that has a successor. They remember its hash.

// rememberedRevisions is the number of recent revisions whose hash a voter remembers.
const rememberedRevisions = 1024

// revisionID identifies a revision of the layout. A forced failover can reuse a number in a new epoch.
type revisionID struct {
	Epoch    ring.Epoch `json:"epoch"`
	Revision uint64     `json:"revision"`
}

func revisionOf(l *ring.Layout) revisionID {
	return revisionID{Epoch: l.Epoch(), Revision: l.Revision()}
}

// chosenHash identifies the layout that was chosen for a revision.
type chosenHash struct {
	Known bool   `json:"known"`
	Hash  uint64 `json:"hash"`
}

// layoutHistory holds the hashes of recent layouts, in memory only. It is safe for concurrent use, and
// the zero value is empty.
type layoutHistory struct {
	mu      sync.Mutex
	entries [rememberedRevisions]historyEntry // by revision, modulo the length
}

type historyEntry struct {
	id     revisionID
	chosen chosenHash
}

// record remembers a layout that has been chosen.
func (h *layoutHistory) record(l *ring.Layout) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.entries[l.Revision()%rememberedRevisions] = historyEntry{
		id:     revisionOf(l),
		chosen: chosenHash{Known: true, Hash: l.Hash()},
	}
}

func (h *layoutHistory) lookUp(id revisionID) chosenHash {
	h.mu.Lock()
	defer h.mu.Unlock()
	entry := h.entries[id.Revision%rememberedRevisions]
	if entry.id != id {
		return chosenHash{}
	}
	return entry.chosen
}

// wasChosen reports whether a proposal has won its revision. newest has that revision or a later one.
// If the result cannot be determined, the error has the code Unknown.
func (m *Manager) wasChosen(ctx context.Context, proposed, newest *ring.Layout) (bool, error) {
	if newest.Revision() == proposed.Revision() {
		return newest.Equal(proposed), nil
	}
	if newest.Epoch() != proposed.Epoch() {
		return false, newError(Unknown, "a forced failover happened at the same time, and may or may not have kept this change")
	}
	chosen := m.findChosen(ctx, revisionOf(proposed))
	if !chosen.Known {
		return false, newError(Unknown, "other changes were made at the same time, and no reachable node knows whether this one was applied before them")
	}
	return chosen.Hash == proposed.Hash(), nil
}

// findChosen looks up a past revision on this node, and then on all live nodes.
func (m *Manager) findChosen(ctx context.Context, id revisionID) chosenHash {
	if chosen := m.history.lookUp(id); chosen.Known {
		return chosen
	}

	var others []ring.NodeID
	for _, n := range m.snapshotView().nodes {
		if n.Alive && n.ID != m.self {
			others = append(others, n.ID)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := rpc.Gather(others, func(node ring.NodeID) (chosenHash, error) {
		chosen, err := chosenHashMethod.Call(ctx, m.config.RPC, node, id)
		if err == nil && chosen.Known {
			cancel() // one answer is enough, so do not wait for slow nodes
		}
		return chosen, err
	})
	for _, chosen := range responses {
		if chosen.Known {
			return chosen
		}
	}
	return chosenHash{}
}
