package node

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// A key group above these sizes overloads the owners of its partition, because no ring change can
// split it.
const (
	maxGroupKeys  = 1_000_000
	maxGroupBytes = 1 << 30
)

const (
	groupScanInterval   = time.Hour   // between scans
	firstGroupScan      = time.Minute // until the first scan
	groupScanCPUDivisor = 20          // a scan uses 1/20 of a core

	// A scan reads evenly spaced objects of a bucket for their sizes: about this many, and at least this far apart.
	groupSizeSamples = 256
	minSampleStride  = 32
)

// largeGroupScanner periodically counts the keys of key groups, and reports the oversized ones.
type largeGroupScanner struct {
	store  *storage.Store
	layout func() *ring.Layout // nil = there is no ring yet
	bucket func(id string) request.Bucket
	log    *slog.Logger
	found  atomic.Pointer[[]api.LargeGroup]
}

// run counts until ctx ends.
func (g *largeGroupScanner) run(ctx context.Context) {
	for pause := firstGroupScan; pacing.Sleep(ctx, pause) == nil; pause = groupScanInterval {
		layout := g.layout()
		if layout == nil {
			continue
		}
		found, err := g.findLargeGroups(ctx, layout.Partitions(), maxGroupKeys, maxGroupBytes)
		if err != nil {
			g.log.Debug("cannot count the keys of groups", "error", err)
			continue
		}
		for _, group := range found {
			g.log.Warn("a group is too large for one partition: use more and smaller groups", "bucket", group.Bucket, "group", redact.Key(group.Group), "keys", group.Keys, "bytes", group.Bytes)
		}
		g.found.Store(&found)
	}
}

// lastLargeGroups returns the groups that the last scan found, largest first.
func (g *largeGroupScanner) lastLargeGroups() []api.LargeGroup {
	if found := g.found.Load(); found != nil {
		return *found
	}
	return nil
}

// findLargeGroups returns the groups with more than maxKeys keys or an estimated maxBytes bytes,
// largest first.
func (g *largeGroupScanner) findLargeGroups(ctx context.Context, partitions int, maxKeys, maxBytes int64) ([]api.LargeGroup, error) {
	counts, err := g.store.Listing().KeyCounts()
	if err != nil {
		return nil, err
	}

	var found []api.LargeGroup
	for _, id := range slices.Sorted(maps.Keys(counts)) {
		b := &groupedBucket{id: id, delimiter: g.bucket(id).Group, sampleStride: max(minSampleStride, counts[id]/groupSizeSamples)}
		if b.delimiter == "" || counts[id] < minSampleStride || ring.IsHistoryBucket(id) {
			continue
		}
		for partition := range partitions {
			start := time.Now()
			err := g.scanPartition(ctx, b, partition, partitions, func(group api.LargeGroup) {
				if group.Keys > maxKeys || group.Bytes > maxBytes {
					found = append(found, group)
				}
			})
			if err != nil {
				return nil, err
			}
			if err := pacing.Sleep(ctx, (groupScanCPUDivisor-1)*time.Since(start)); err != nil {
				return nil, err
			}
		}
	}
	slices.SortStableFunc(found, func(a, b api.LargeGroup) int { return cmp.Compare(b.Keys, a.Keys) })
	return found, nil
}

// groupedBucket is the state of the scan of one bucket.
type groupedBucket struct {
	id           string
	delimiter    string
	sampleStride int64 // in keys
	scannedKeys  int64
	objectSize   int64 // of the last sample, which stands for the keys up to the next one
}

// scanPartition calls yield for the groups of a bucket in one partition.
func (g *largeGroupScanner) scanPartition(ctx context.Context, b *groupedBucket, partition, partitions int, yield func(api.LargeGroup)) error {
	// Keys are listed in order, so those of one group are adjacent.
	group := api.LargeGroup{Bucket: ring.BucketName(b.id)}
	var readErr error
	err := g.store.Listing().List(b.id, "", []int{partition}, partition, "", func(_ int, name string, state vclock.State) bool {
		if state != vclock.Live && state != vclock.Mixed {
			return ctx.Err() == nil
		}
		if prefix, _, _ := strings.Cut(name, b.delimiter); api.Key(prefix) != group.Group {
			yield(group)
			group = api.LargeGroup{Bucket: group.Bucket, Group: api.Key(prefix)}
		}
		if b.scannedKeys%b.sampleStride == 0 {
			var object []byte
			object, _, readErr = g.store.Get(ring.NewKey(b.id, name).InPartition(partition, partitions))
			b.objectSize = int64(len(object))
		}
		b.scannedKeys++
		group.Keys++
		group.Bytes += b.objectSize
		return readErr == nil && ctx.Err() == nil
	})
	yield(group)
	return cmp.Or(err, readErr)
}
