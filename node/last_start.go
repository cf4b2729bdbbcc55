package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/ring"
)

// A data directory remembers its peers and its ring. This file keeps those from overruling the settings
// of a start, by comparing these with the settings of the previous one.

// metaLastStart is the name of the record that holds the startSettings.
const metaLastStart = "node/last-start"

// startSettings describes a start. It is stored as JSON.
type startSettings struct {
	ID         ring.NodeID `json:"id"`
	CopyID     uint64      `json:"copy_id"`
	GossipAddr string      `json:"gossip"`
	Join       []string    `json:"join"` // sorted
	Weight     int         `json:"weight"`
	Partitions int         `json:"partitions"`
}

func (in *instance) startSettings() startSettings {
	return startSettings{
		ID:         in.store.NodeID(),
		CopyID:     in.store.CopyID(),
		GossipAddr: in.advertised.gossip,
		Join:       slices.Sorted(slices.Values(in.config.Join)),
		Weight:     in.config.Weight,
		Partitions: in.config.Partitions,
	}
}

// loadLastStart returns the settings of the previous start. If none were saved, they count as unchanged.
func (in *instance) loadLastStart() (startSettings, error) {
	last := in.startSettings()
	last.CopyID = 0
	stored, err := in.store.GetMeta(metaLastStart)
	if err != nil || stored == nil {
		return last, err
	}
	if err := json.Unmarshal(stored, &last); err != nil {
		return last, fmt.Errorf("read the settings of the last start: %w", err)
	}
	if id := in.store.NodeID(); last.ID != id {
		return last, fmt.Errorf("node.json in %s is damaged or from another node: its id is %s, but the database belongs to %s; write that id into the file", in.config.Data, string(id), string(last.ID))
	}
	return last, nil
}

// saveStart saves the settings of this start, unless the disk has them already.
func (in *instance) saveStart() error {
	encoded, err := json.Marshal(in.startSettings())
	if err != nil {
		return err
	}
	stored, err := in.store.GetMeta(metaLastStart)
	if err != nil || bytes.Equal(stored, encoded) {
		return err
	}
	return in.store.PutMeta(metaLastStart, encoded)
}

// mayBeCopyOf reports whether this start may be the first from a copy of the data directory. A
// block-level copy shows only in that it has both another address and other seeds.
func (s startSettings) mayBeCopyOf(last startSettings) bool {
	return s.CopyID != last.CopyID || s.GossipAddr != last.GossipAddr && !slices.Equal(s.Join, last.Join)
}

// isCopyInPlaceOf reports whether a copy has other seeds than its original, but the same address. The
// original's cluster dials that, whatever the seeds are.
func (s startSettings) isCopyInPlaceOf(last startSettings) bool {
	return s.CopyID != last.CopyID && s.GossipAddr == last.GossipAddr && !slices.Equal(s.Join, last.Join)
}

// explainCopyInPlace adds advice to gossip.ErrNoKnownSeed.
func explainCopyInPlace(err error, last startSettings) error {
	if !errors.Is(err, gossip.ErrNoKnownSeed) {
		return err
	}
	return fmt.Errorf("%w, but this copy has the address %s of its original, where that cluster would find it; to keep it apart, give it other addresses with --gossip and --peer (RONDO_GOSSIP, RONDO_PEER); to replace the original, start it once with its --join=%q (RONDO_JOIN)", err, last.GossipAddr, strings.Join(last.Join, ","))
}

// checkChangedSettings refuses a setting that was changed to a value that the ring, which may be nil,
// does not have. An unchanged one may differ, because a ring change overrides it. So may a default.
func (in *instance) checkChangedSettings(last startSettings, layout *ring.Layout) error {
	if layout == nil {
		return nil
	}
	c := &in.config
	if !slices.Contains([]int{0, gossip.DefaultPartitions, last.Partitions, layout.Partitions()}, c.Partitions) {
		return fmt.Errorf("--partitions (RONDO_PARTITIONS) is %d, but the cluster has %d, and that cannot change: start this node with --partitions %[2]d; for another number, restore a backup into a new cluster", c.Partitions, layout.Partitions())
	}
	m, isMember := layout.Member(in.store.NodeID())
	if !isMember {
		return nil
	}
	if !slices.Contains([]int{0, 1, last.Weight, m.Weight}, c.Weight) {
		return fmt.Errorf(`--weight (RONDO_WEIGHT) is %d, but this node is a member with weight %d: start it with --weight %[2]d, and first change the ring with POST /v1/cluster/ring {"set":{%[3]q:{"weight":%[1]d}}} (rondo ring set %[3]s --weight %[1]d)`, c.Weight, m.Weight, m.Name)
	}
	// Kubernetes changes this setting without an operator, so a refusal could stop a whole cluster.
	if c.Zone != "" && c.Zone != m.Zone {
		in.log.Warn(`replicas are placed by the zone in the ring, which differs from --zone (RONDO_ZONE): correct the setting, or change the ring with POST /v1/cluster/ring {"set":{"NAME":{"zone":"ZONE"}}} (rondo ring set NAME --zone ZONE)`, "name", m.Name, "zone", c.Zone, "ring_zone", m.Zone)
	}
	return nil
}
