package quorum

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// Digests returns a digest of each sector, over all buckets that have the n of the given one. It reads
// only Merkle trees, which are in memory. It needs a read quorum of every partition, but asks all
// available replicas, so that it notices any write that some quorum could return. Errors are of type
// *request.Error. See docs/design/backup.md.
//
// Given ascending sectors, it returns the digests of their subsectors instead. Each replica then scans its objects
// in those sectors.
func (c *Coordinator) Digests(ctx context.Context, bucket string, r request.Level, sectors []int) (api.Digests, error) {
	bySubsector := len(sectors) > 0
	if bySubsector && c.config.CheckProtocol(peer.ProtocolSubsectors) != nil {
		return api.Digests{}, nil
	}
	var digests api.Digests
	err := c.serveClientOperation(ctx, &c.listings, func(ctx context.Context) *request.Error {
		if err := c.config.Buckets.AwaitReadable(ctx, bucket); err != nil {
			return err
		}
		p, err := c.newPager(bucket, ListOptions{R: r, Limit: 1})
		if err != nil {
			return err
		}
		scanner := newPartitionScanner(p)
		scanner.asksAll = true
		req := replica.ScanRequest{Bucket: bucket, Page: &replica.PageQuery{SummaryOnly: true, BySubsector: bySubsector, Sectors: sectors}}
		result, err := scanner.scan(ctx, req, scanWindow{end: ring.MaxPartitions}, p.rankByLatency)
		if err != nil {
			return err
		}
		digests = mergeSummaries(result)
		return nil
	})
	return digests, err
}

// mergeSummaries compares the replicas' digests, and adds up their change counts.
func mergeSummaries(result scanResult) api.Digests {
	type mergedSector struct {
		digest   uint64 // of the first replica in which the sector is not empty
		matching int32  // replicas that have this digest
		changes  uint32
	}
	merged := make([]mergedSector, api.Sectors)
	epoch := result.responses[0].Summary.Epoch
	var replicas uint64
	for _, response := range result.responses {
		summary := response.Summary
		if !summary.Ready || summary.Epoch != epoch {
			return api.Digests{}
		}
		replicas ^= summary.Source
		for _, sector := range summary.Sectors {
			m := &merged[sector.Sector]
			m.changes += sector.Changes
			if sector.Digest != 0 && (m.matching == 0 || sector.Digest == m.digest) {
				m.digest = sector.Digest
				m.matching++
			}
		}
	}

	digests := api.Digests{Epoch: fmt.Sprintf("%016x", epoch), Replicas: fmt.Sprintf("%016x", replicas), Subsectors: mergeSubsectors(result)}
	sectorsPerPartition := api.Sectors / result.layout.Partitions()
	for sector, m := range merged {
		if m == (mergedSector{}) {
			continue
		}
		if m.matching > 0 && int(m.matching) < result.replicasAsked[sector/sectorsPerPartition] {
			m.digest = api.UnknownDigest
		}
		digests.Sectors = append(digests.Sectors, api.SectorDigest{Sector: uint16(sector), Changes: m.changes, Digest: m.digest})
	}
	return digests
}

// mergeSubsectors compares the replicas' subsectors. Equal values are not enough, because documents that look the same
// can merge into another one.
func mergeSubsectors(result scanResult) (digests api.SubsectorDigests) {
	type mergedSubsector struct {
		replica.SubsectorSummary     // of the first replica that has objects in the subsector
		matching                 int // replicas that have the same
	}
	merged := map[api.Subsector]mergedSubsector{}
	for _, response := range result.responses {
		for _, subsector := range response.Summary.Subsectors {
			m := merged[subsector.Subsector]
			if m.matching == 0 || subsector == m.SubsectorSummary {
				merged[subsector.Subsector] = mergedSubsector{SubsectorSummary: subsector, matching: m.matching + 1}
			}
		}
	}

	sectorsPerPartition := api.Sectors / result.layout.Partitions()
	for _, subsector := range slices.Sorted(maps.Keys(merged)) {
		m := merged[subsector]
		if m.matching < result.replicasAsked[subsector.Sector()/sectorsPerPartition] {
			m.Digest = api.UnknownDigest
		}
		if m.Digest != 0 {
			digests = append(digests, m.SubsectorDigest)
		}
	}
	return digests
}
