package quorum

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
)

// maxExaminedKeys is the number of keys after which a filtered page ends, however few have matched.
const maxExaminedKeys = 10_000

// filteredPager builds a page for ListOptions.Where from the matches in consecutive batches, each of which
// is an unfiltered page with values. It omits an object only if one replica has ruled it out, and the others of
// the quorum have the same, so a stale replica can neither hide a match nor add one.
type filteredPager struct {
	c       *Coordinator
	bucket  string
	options ListOptions

	page      ListPage
	bytesLeft int // how much more the page may examine
}

// run reads batches until the page is full, the keys are exhausted, or it has done its share of work.
func (f *filteredPager) run(ctx context.Context) (ListPage, *request.Error) {
	deadline, _ := ctx.Deadline()
	reserve := time.Until(deadline) / 2
	f.options.Memory.Release() // a count passes the grant of its previous page
	f.page.Cursor = f.options.Cursor
	f.bytesLeft = cmp.Or(f.options.MaxBytes, maxListBytes)

	// The first batch suffices if all keys match.
	size := f.options.Limit
	if err := f.readBatch(ctx, size); err != nil {
		return ListPage{}, err
	}
	for f.hasRoom() && time.Until(deadline) > reserve {
		size = min(4*size, api.MaxPageKeys, maxExaminedKeys-f.page.Examined)
		if f.readBatch(ctx, size) != nil {
			break // return the progress so far; if the error persists, the next page reports it
		}
	}
	return f.page, nil
}

func (f *filteredPager) hasRoom() bool {
	mayExamineMore := f.page.Examined < maxExaminedKeys && f.bytesLeft > 0
	return f.page.Cursor != "" && len(f.page.Keys) < f.options.Limit && mayExamineMore
}

// readBatch examines up to size keys after the cursor of the page, and advances the cursor.
func (f *filteredPager) readBatch(ctx context.Context, size int) *request.Error {
	memory := f.options.Memory.NewSibling()
	defer memory.Release()
	options := f.options
	options.Cursor = f.page.Cursor
	options.Limit = size
	options.Values = true
	options.MaxBytes = f.bytesLeft
	options.Memory = &memory
	p, err := f.c.newPager(f.bucket, options)
	if err != nil {
		return err
	}
	if f.replicasShouldFilter(p) {
		p.filterOnReplicas = f.options.Where
	}
	batch, err := p.run(ctx)
	if err != nil {
		return err
	}

	f.addDetails(&batch)
	kept := 0
	for i, key := range batch.Keys {
		isFull := len(f.page.Keys) == f.options.Limit
		matches := !isFull && f.options.Where.Matches(ctx, batch.Objects[i])
		isLate := ctx.Err() != nil // the key is then undecided
		if isLate && i == 0 {
			f.page.Cursor = options.Cursor
			return request.Reject(api.CodeQuorumTimeout, "no time was left to apply the filter: increase the timeout, or use fewer conditions on large arrays and objects")
		}
		if isFull || isLate {
			f.page.Cursor = p.cursorAfter(batch.Keys[i-1])
			break
		}
		f.page.Examined++
		if !matches {
			continue
		}
		f.page.Keys = append(f.page.Keys, strings.Clone(key))
		kept += len(key)
		if f.options.Values {
			f.page.Objects = append(f.page.Objects, batch.Objects[i])
			kept = batch.Size - p.ruledOutBytes // the object may share its buffer with the whole batch
		}
	}
	f.page.Size += kept
	memory.Shrink(int64(kept))
	memory.MoveTo(f.options.Memory)
	return nil
}

// replicasShouldFilter reports whether a batch gains from a replica.FilterQuery. The scan of a key group returns the
// objects anyway, a search needs them for its order, and replicas rule out neither registers nor documents.
func (f *filteredPager) replicasShouldFilter(batch *pager) bool {
	_, isWholeBucket := batch.source.(*bucketSource)
	settings := f.c.config.Buckets.Get(f.bucket)
	hasPlainValues := settings.Type() != request.Linearizable && settings.Type() != request.Merging
	return isWholeBucket && hasPlainValues && f.options.At == 0 && f.c.config.CheckProtocol(peer.ProtocolScanFilter) == nil
}

// addDetails adds everything but the keys of a batch to the page.
func (f *filteredPager) addDetails(batch *ListPage) {
	f.bytesLeft -= batch.Size
	f.page.Cursor = batch.Cursor
	f.page.MissingPartitions = slices.Compact(append(f.page.MissingPartitions, batch.MissingPartitions...))
	if f.page.Receipt != nil && batch.Receipt != nil {
		CombineReceipts(batch.Receipt, f.page.Receipt)
	}
	f.page.Receipt = batch.Receipt
}

// cursorAfter returns the cursor that continues after one of the keys of the finished page.
func (p *pager) cursorAfter(key string) string {
	position := p.positionOfName(key)
	if search, ok := p.source.(*searchSource); ok {
		position = replica.Position{Name: search.matches[key].entry}
	}
	return encodeCursor(p.bucket, p.options.cursorScope(), position)
}
