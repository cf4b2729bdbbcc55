package antientropy

import (
	"sync"
	"time"

	"github.com/rondodb/rondo/ring"
)

// peerSyncs records when each group was last equal with each peer. It is kept in memory only, and is
// safe for concurrent use.
type peerSyncs struct {
	mu     sync.Mutex
	byPeer map[groupPeer]peerSync

	// minSeq holds, by partition, the Repairer.sequence at which a scrub last found damage. Exchanges
	// that began earlier do not count.
	minSeq map[int]uint64
}

// groupPeer is the key of a peerSync.
type groupPeer struct {
	group ring.ReplicaGroup
	node  ring.NodeID
}

// peerSync is the sync state of one group with one peer.
type peerSync struct {
	// These describe the last exchange that found the group equal. seq is 0 if there is none.
	syncedAt    time.Time // when it began
	seq         uint64    // Repairer.sequence when it began
	ringVersion uint64

	// These describe the most recent exchange, successful or not. See groupResult.
	lastError      string
	peerRecovering bool
	peerRestored   bool
}

func newPeerSyncs() peerSyncs {
	return peerSyncs{byPeer: make(map[groupPeer]peerSync), minSeq: make(map[int]uint64)}
}

// get returns the sync state of a group with a peer, or the zero value if they have never exchanged.
func (s *peerSyncs) get(group ring.ReplicaGroup, peer ring.NodeID) peerSync {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byPeer[groupPeer{group, peer}]
}

// record stores the result of an exchange. If a scrub has found damage in a partition since the
// exchange began, its groups are changed to not equal, in result too.
func (s *peerSyncs) record(peer ring.NodeID, result *exchangeResult) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for i := range result.Groups {
		group := &result.Groups[i]
		if group.Equal && result.seq < s.minSeq[group.Partition] {
			group.Equal = false
			group.Error = "the Merkle tree was incorrect during the exchange"
		}

		key := groupPeer{group.ReplicaGroup, peer}
		state := s.byPeer[key]
		if group.Equal {
			state.syncedAt = result.Began
			state.seq = result.seq
			state.ringVersion = result.Ring
		}
		state.lastError = group.Error
		state.peerRecovering = group.peerRecovering
		state.peerRestored = group.peerRestored
		s.byPeer[key] = state
	}
}

// setPeerRecovering records whether a peer serves a group, before the exchange has ended.
// Concurrent exchanges must see this immediately, or each could rely on the other's recovering
// peer.
func (s *peerSyncs) setPeerRecovering(group ring.ReplicaGroup, peer ring.NodeID, recovering bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	key := groupPeer{group, peer}
	state := s.byPeer[key]
	state.peerRecovering = recovering
	s.byPeer[key] = state
}

// invalidate discards the record that a group was equal with the given peers. Whether they are
// recovering remains recorded.
func (s *peerSyncs) invalidate(group ring.ReplicaGroup, peers []ring.NodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, peer := range peers {
		key := groupPeer{group, peer}
		if state, ok := s.byPeer[key]; ok {
			state.syncedAt = time.Time{}
			state.seq = 0
			s.byPeer[key] = state
		}
	}
}

// invalidatePartition discards the results of all exchanges of a partition that began before seq,
// including those that are still running.
func (s *peerSyncs) invalidatePartition(partition int, seq uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.minSeq[partition] = seq
	for key := range s.byPeer {
		if key.group.Partition == partition {
			delete(s.byPeer, key)
		}
	}
}

// dropNonMembers removes the entries of nodes that have left the ring. Otherwise every replaced node
// would leak one entry per group.
func (s *peerSyncs) dropNonMembers(layout *ring.Layout) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for key := range s.byPeer {
		if _, isMember := layout.Member(key.node); !isMember {
			delete(s.byPeer, key)
		}
	}
}
