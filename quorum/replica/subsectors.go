package replica

import (
	"context"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxSummarySubsectors bounds the size of a Summary, to about 1 MB.
const maxSummarySubsectors = 50_000

// SubsectorSummary describes a replica's objects in one subsector.
type SubsectorSummary struct {
	api.SubsectorDigest
	Objects uint64 // the XOR of their ring.LeafHash
}

func (s *SubsectorSummary) wire(c *wire.Codec) {
	wire.Uint32(c, &s.Subsector)
	c.Fixed64(&s.Digest)
	c.Fixed64(&s.Objects)
}

// add includes one object. Only a quorum read can tell the values of one that is locked or undecodable, or
// that this node's clock may show wrongly.
func (s *SubsectorSummary) add(key ring.Key, encoded []byte, digest uint64, config *Config) {
	s.Objects ^= ring.LeafHash(key.Token, digest)
	stored, decodeErr := vclock.DecodeObject(encoded)
	visible, renderErr := version.Visible(stored, config.Now)
	needsRead := stored.IsLocked() || version.DependsOnClock(stored, visible)
	switch {
	case needsRead, decodeErr != nil, renderErr != nil:
		s.Digest = api.UnknownDigest
	case s.Digest != api.UnknownDigest:
		s.Digest ^= version.ValuesDigest(key, visible, config.Buckets.Get(key.Bucket))
	}
}

// summarizeSubsectors sets the summary of the response to the subsectors of the requested sectors. It is not ready if
// there are too many, or if an object may be missing.
func (s *scanner) summarizeSubsectors(ctx context.Context, partitions []int) error {
	var subsectors []SubsectorSummary
	add := func(_ int, key ring.Key, object storage.ScannedObject, digest uint64) bool {
		if !ring.IsHiddenBucket(key.Bucket) {
			encoded, ok := object.Load()
			if !ok {
				return false
			}
			subsector := ring.Subsector(key.Token)
			if len(subsectors) == 0 || subsectors[len(subsectors)-1].Subsector != subsector {
				subsectors = append(subsectors, SubsectorSummary{SubsectorDigest: api.SubsectorDigest{Subsector: subsector}})
			}
			subsectors[len(subsectors)-1].add(key, encoded, digest, &s.replica.config)
		}
		return len(subsectors) < maxSummarySubsectors && ctx.Err() == nil
	}

	for _, partition := range partitions {
		group := ring.ReplicaGroup{Partition: partition, N: s.bucket.N}
		leaves := s.requestedLeaves(partition)
		if len(leaves) == 0 {
			continue
		}
		complete, err := s.replica.store.ReadLeaves(group, leaves, add)
		if err != nil {
			return fmt.Errorf("summarize subsectors: %w", err)
		}
		if slices.Contains(complete, false) {
			return nil
		}
	}
	s.response.Summary = Summary{Ready: true, Epoch: s.epoch(), Subsectors: subsectors}
	return nil
}

// requestedLeaves returns the Merkle leaves of the requested sectors in a partition.
func (s *scanner) requestedLeaves(partition int) (leaves []int) {
	sectorsPerPartition := api.Sectors / s.layout.Partitions()
	for _, sector := range s.req.Page.Sectors {
		if sector/sectorsPerPartition != partition {
			continue
		}
		for i := range ring.LeavesPerSector {
			leaves = append(leaves, sector*ring.LeavesPerSector+i)
		}
	}
	return leaves
}
