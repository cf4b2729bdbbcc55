package gossip

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// peerRecord is a node as stored on disk, so that it can be found again without the seeds.
type peerRecord struct {
	ID ring.NodeID `json:"id"`
	nodeMeta
	Gossip    string `json:"gossip"`          // host:port
	LastSeen  int64  `json:"away,omitempty"`  // in Unix seconds; 0 if the node was still alive
	LongLived bool   `json:"lived,omitempty"` // see entry.longLived

	DiskFailed bool `json:"disk_failed,omitempty"` // see Node.DiskFailed
}

// Limits for the saved peers that are not members.
const (
	maxSavedNonMembers = 256
	nonMemberRetention = 24 * time.Hour // after they were last seen
)

// ErrNoKnownSeed is described at Config.NeedsKnownSeed.
var ErrNoKnownSeed = errors.New("--join (RONDO_JOIN) names no other node of the cluster to which the data directory belongs")

// peerStore keeps a copy of the node table on disk.
type peerStore struct {
	*agent
	table *nodeTable

	mu    pacing.Mutex // serializes savePeers, and guards saved
	saved []byte       // the contents on disk
}

// loadPeers loads the table from disk.
func (s *peerStore) loadPeers() error {
	b, err := s.config.Meta.GetMeta(metaPeers)
	if err != nil {
		return fmt.Errorf("load peers: %w", err)
	}
	var records []peerRecord
	if len(b) > 0 {
		if err := json.Unmarshal(b, &records); err != nil {
			s.log.Warn("the list of known peers on disk cannot be read; starting without it", "error", err)
		}
	}

	s.saved = b
	if s.config.ForgetPeers && len(records) > 0 {
		records = s.keepSeeds(records)
		if len(records) == 0 && s.config.NeedsKnownSeed {
			return ErrNoKnownSeed
		}
		if err := s.writePeerRecords(records); err != nil {
			return fmt.Errorf("forget peers: %w", err)
		}
	}
	s.table.restorePeers(records)
	return nil
}

// keepSeeds returns the records of the seeds. This node asks those, before it gossips, whether it is
// already running. The table is the only source of addresses, so it reaches others only through a seed.
func (s *peerStore) keepSeeds(records []peerRecord) []peerRecord {
	seeds, err := s.resolveSeeds(context.Background())
	if err != nil {
		s.log.Debug("cannot resolve a seed; the join loop tries again", "error", err)
	}
	s.log.Info("the data directory was copied or moved, so this node looks for its cluster only at --join (RONDO_JOIN)", "join", s.config.Join)
	return slices.DeleteFunc(records, func(r peerRecord) bool { return !slices.Contains(seeds, r.Gossip) })
}

// savePeers writes the table to disk if it has changed. If that fails, it logs the error and tries
// again later.
func (s *peerStore) savePeers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	members, others, changed := s.table.collectPeerRecords()
	if !changed {
		return
	}

	// Keep live nodes first, then the most recently seen. The conversion makes 0 the largest value.
	slices.SortFunc(others, func(a, b peerRecord) int {
		return cmp.Or(cmp.Compare(uint64(b.LastSeen-1), uint64(a.LastSeen-1)), cmp.Compare(a.ID, b.ID))
	})
	records := append(members, others[:min(len(others), maxSavedNonMembers)]...)
	slices.SortFunc(records, func(a, b peerRecord) int { return cmp.Compare(a.ID, b.ID) })

	if err := s.writePeerRecords(records); err != nil {
		s.table.markUnsaved()
		if s.markFirstOccurrence("peers " + err.Error()) {
			s.log.Error("cannot save the list of peers", "error", err)
		}
	}
}

// writePeerRecords writes the records unless the disk already has them. The caller holds mu.
func (s *peerStore) writePeerRecords(records []peerRecord) error {
	if len(records) == 0 && len(s.saved) == 0 {
		return nil
	}
	b, err := json.Marshal(records)
	if err != nil {
		return err
	}
	if bytes.Equal(b, s.saved) {
		return nil
	}
	if err := s.config.Meta.PutMeta(metaPeers, b); err != nil {
		return err
	}
	s.saved = b
	return nil
}

// restorePeers adds saved nodes. It skips invalid records, since they only help to find nodes.
func (t *nodeTable) restorePeers(records []peerRecord) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range records {
		valid := r.ID.Valid() && r.ID != t.config.Self && CheckAddr(r.Gossip) == nil
		if !valid || len(t.entries) >= maxTable {
			continue
		}
		seen := time.Unix(r.LastSeen, 0)
		// A time in the future means that the clock was ahead. The peer would then never be forgotten.
		if r.LastSeen == 0 || time.Until(seen) > 0 {
			seen = time.Now()
		}
		r.setFlag(flagDiskFailed, r.DiskFailed)
		t.entries[r.ID] = &entry{meta: r.nodeMeta, gossipAddr: r.Gossip, lastSeen: seen, longLived: r.LongLived}
	}
}

// collectPeerRecords returns the records to save, for the nodes of the layout and for other nodes,
// and marks the table as saved. changed is false if there is nothing to do.
func (t *nodeTable) collectPeerRecords() (members, others []peerRecord, changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.entries {
		if e.up && !e.longLived && time.Since(e.changedAt) > longLivedAfter {
			e.longLived = true
			t.peersDirty = true
		}
	}
	if !t.peersDirty {
		return nil, nil, false
	}
	t.peersDirty = false

	l := t.layout()
	for id, e := range t.entries {
		if t.isForeignNode(id, &e.meta) {
			continue
		}
		r := peerRecord{ID: id, nodeMeta: e.meta, Gossip: e.gossipAddr, LongLived: e.longLived, DiskFailed: e.meta.hasFailedDisk()}
		if !e.up {
			r.LastSeen = e.lastSeen.Unix()
		}
		switch {
		case isMemberOrJoining(l, id):
			members = append(members, r)
		case e.up || time.Since(e.lastSeen) < nonMemberRetention:
			others = append(others, r)
		}
	}
	return members, others, true
}

// markUnsaved records that the result of collectPeerRecords could not be written.
func (t *nodeTable) markUnsaved() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.peersDirty = true
}
