package replica

import (
	"context"
	"slices"
	"time"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxFilterTime is how long one scan may apply a filter. The coordinator decides about the remaining keys, so that a
// costly filter cannot make a replica look dead.
const maxFilterTime = 100 * time.Millisecond

// FilterQuery makes a scan of whole partitions rule out keys, which the coordinator then need not read. Each replica
// of a partition returns the digests of the objects, and one of them also tells which objects do not match. That
// verdict is the one of a quorum read only if all digests are equal. It needs peer.ProtocolScanFilter.
//
// Only the cache is used, because a batch reads from disk in parallel. Other entries have no digest.
type FilterQuery struct {
	Text       string // for fields.ParseFilter
	Partitions []int  // those in which this replica applies the filter; ascending
}

func (q *FilterQuery) wire(c *wire.Codec) {
	wire.Text(c, &q.Text)
	wirePartitions(c, &q.Partitions)
}

// scanFilter applies a FilterQuery during one scan.
type scanFilter struct {
	ctx        context.Context // ends after maxFilterTime
	store      Local
	filter     *fields.Filter
	partitions []int
}

// scanWithFilter is scanKeys for a request with a FilterQuery.
func (s *scanner) scanWithFilter(ctx context.Context, partitions []int) error {
	query := s.req.Page.Filter
	filter, err := fields.ParseFilter([]byte(query.Text))
	if err != nil {
		return message.NewRefusal("filter: %v", err)
	}
	filterCtx, cancel := context.WithTimeout(ctx, maxFilterTime)
	defer cancel()
	s.filter = &scanFilter{ctx: filterCtx, store: s.replica.store, filter: filter, partitions: query.Partitions}
	return s.scanKeys(ctx, partitions)
}

// complete sets the digest of an entry if it is cached. In the filter's partitions, it also sets Size and RuledOut.
func (f *scanFilter) complete(key ring.Key, entry *ScanEntry) {
	if _, applies := slices.BinarySearch(f.partitions, entry.Partition); !applies {
		_, entry.Digest, _ = f.store.TryGet(key, true)
		return
	}
	encoded, digest, cached := f.store.TryGet(key, false)
	if !cached {
		entry.Size = f.store.ReadSize(key)
		return
	}
	entry.Digest = digest
	entry.Size = len(encoded)
	entry.RuledOut = entry.State == vclock.Live && ring.Digest(encoded) == digest && f.rulesOut(encoded)
}

// rulesOut reports whether no reader can see a match in an object. Expiry and the bucket's settings only hide siblings,
// but the value of a document is computed from them, and that of a register may depend on its leader.
func (f *scanFilter) rulesOut(encoded []byte) bool {
	if f.ctx.Err() != nil {
		return false
	}
	object, err := vclock.DecodeObject(encoded)
	if err != nil || object.IsDocument() || object.IsRegister() {
		return false // the quorum read reports corruption
	}
	return !f.filter.Matches(f.ctx, object) && f.ctx.Err() == nil
}
