package dynamodb

import (
	"context"
	"math"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/quorum"
)

// maxCountedItems is how many items DescribeTable reads at most. It also stops after maxPageBytes.
const maxCountedItems = 1000

// itemTotals is the number and the total size of some items.
type itemTotals struct {
	Keys  int64
	Bytes int64
}

// tableSizes holds the number and the total size of the items in a table, and in each of its indexes.
type tableSizes struct {
	taken   time.Time
	table   itemTotals
	indexes map[string]itemTotals // by name
}

// measure returns exact sizes for a small table, because object mappers use ItemCount to count items, and
// tests expect their own writes there. For a larger table, it extrapolates from the items that it has read.
func (x *operationCall) measure(t *table) *tableSizes {
	if cached := t.estimatedSizes.Load(); cached != nil && time.Since(cached.taken) <= sizeEstimateAge {
		return cached
	}
	sizes := &tableSizes{taken: time.Now(), indexes: map[string]itemTotals{}}
	complete, err := x.countItems(t, sizes)
	if complete {
		return sizes
	}
	sizes.extrapolate(x.estimateSize(t))
	if err != nil {
		// Applications describe their tables when they start, which must not fail for lack of statistics.
		x.config.Logger.Debug("cannot count the items of a table; using an estimate", "table", t.name, "error", err)
		return sizes
	}
	t.estimatedSizes.Store(sizes)
	return sizes
}

// countItems adds the first items of a table to sizes, and reports whether those were all.
func (x *operationCall) countItems(t *table, sizes *tableSizes) (complete bool, err error) {
	ctx, cancel := context.WithTimeout(x.ctx, x.Timeout/2)
	defer cancel()
	memory := x.Memory.NewSibling()
	defer memory.Release()

	options := quorum.ListOptions{Values: true, Limit: maxCountedItems, MaxBytes: maxPageBytes, Memory: &memory}
	for options.Limit > 0 && options.MaxBytes > 0 {
		listed, err := x.config.Coordinator.List(ctx, t.bucketID, options)
		if err != nil {
			return false, err
		}
		for i, key := range listed.Keys {
			if err := x.reserveBriefly(footprint(listed.Objects[i])); err != nil {
				return false, err
			}
			if it, err := t.decodeItem(key, listed.Objects[i]); err == nil { // a Scan skips other values too
				sizes.add(t, it)
			}
		}
		if listed.Cursor == "" {
			return true, nil
		}
		options.Cursor = listed.Cursor
		options.Limit -= len(listed.Keys)
		options.MaxBytes -= listed.Size
	}
	return false, nil
}

func (s *tableSizes) add(t *table, it item.Item) {
	s.table = plusItem(s.table, it)
	for i := range t.Indexes {
		index := &t.Indexes[i]
		if entry := t.IndexEntry(index, it); entry != nil {
			s.indexes[index.Name] = plusItem(s.indexes[index.Name], entry)
		}
	}
}

func plusItem(size itemTotals, it item.Item) itemTotals {
	return itemTotals{Keys: size.Keys + 1, Bytes: size.Bytes + int64(it.Size())}
}

// extrapolate turns the sizes of a sample into those of a table whose bucket has the estimated size.
func (s *tableSizes) extrapolate(estimate api.BucketSize) {
	if s.table.Keys == 0 {
		s.table.Keys = estimate.Keys
		return
	}
	factor := max(1, float64(estimate.Keys)/float64(s.table.Keys))
	scale := func(size itemTotals) itemTotals {
		return itemTotals{Keys: int64(math.Round(factor * float64(size.Keys))), Bytes: int64(factor * float64(size.Bytes))}
	}
	s.table = scale(s.table)
	for name, size := range s.indexes {
		s.indexes[name] = scale(size)
	}
}

// sizeEstimateAge is how long estimates are reused. Making them involves every node, and some clients
// describe a table whenever they connect.
const sizeEstimateAge = time.Minute

// sizeEstimates holds the estimated sizes of all buckets at one time.
type sizeEstimates struct {
	taken time.Time
	sizes map[string]api.BucketSize
}

func (x *operationCall) estimateSize(t *table) api.BucketSize {
	estimates := x.service.sizes.Load()
	// Estimates from before the table's creation would be those of an earlier table with this name.
	if estimates == nil || time.Since(estimates.taken) > sizeEstimateAge || estimates.taken.Before(t.Created) {
		estimates = &sizeEstimates{taken: time.Now()}
		estimates.sizes, _ = x.config.Node.BucketSizes(x.ctx) // DynamoDB's figures are approximate too
		x.service.sizes.Store(estimates)
	}
	return estimates.sizes[t.name]
}
