package quorum

import (
	"cmp"
	"context"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/vclock"
)

// HistoryPage is one page of a key's states, newest first.
type HistoryPage struct {
	States []PastState

	// These times are in nanoseconds since 1970.
	Since uint64 // the earliest that ReadOptions.At may be
	Next  uint64 // the upTo of the next page, or 0 after the last
}

// PastState is a key as one write or delete has left it.
type PastState struct {
	Object   vclock.Object // as readers see it now
	Time     uint64        // of the write, in nanoseconds since 1970
	Expiry   uint64        // of the written value, likewise; 0 = never
	IsDelete bool
}

// History returns about limit states of a key, from the last one at or before upTo. 0 means the current one. The last
// page ends with the state that the key had when its history begins. Of the options, it uses R and Memory. Errors are of
// type *request.Error.
func (c *Coordinator) History(ctx context.Context, key ring.Key, upTo uint64, limit int, options ReadOptions) (page HistoryPage, err error) {
	err = c.serveClientOperation(ctx, &c.listings, func(ctx context.Context) *request.Error {
		history, e := c.historyOf(ctx, key.Bucket)
		if e != nil {
			return e
		}
		read := &Read{Key: key, Options: options}
		keys := c.newPastKeys(ctx, history, []*Read{read}, options.Memory)
		if read.Err != nil {
			return historyError(read.Err)
		}

		k := keys[0]
		k.fetchInto(ctx, options.Memory)
		states, next, err := k.Page(cmp.Or(upTo, request.MaxTimestamp), min(limit, past.MaxCount))
		if err != nil {
			return historyError(err)
		}
		page = HistoryPage{Since: k.Since, Next: next}
		for _, state := range states {
			visible, err := k.visible(ctx, state)
			if err != nil {
				return historyError(err)
			}
			page.States = append(page.States, PastState{Object: visible, Time: state.MaxTime(), Expiry: state.Siblings[0].Expiry, IsDelete: state.Siblings[0].IsDelete()})
		}
		return nil
	})
	return page, err
}

// openListedView returns the ID of the view that a listing with ListOptions.At or ChangedSince scans.
func (c *Coordinator) openListedView(ctx context.Context, bucket string, options *ListOptions) (string, *request.Error) {
	if options.By != "" || len(options.Is) > 0 || options.Salvage || options.BySector {
		return "", request.Reject(api.CodeInvalidArgument, "indexes, salvage and sectors cover only the present: omit by, is, salvage and sectors; where can select past values")
	}
	if options.ChangedSince == 0 {
		history, e := c.awaitPast(ctx, bucket, options.At)
		return past.View{History: history.Bucket, At: options.At}.BucketID(), e
	}

	if options.At != 0 || options.Values || options.Where != nil {
		return "", request.Reject(api.CodeInvalidArgument, "changed_since lists only the names of keys: omit at, values and where, and read the keys in a batch")
	}
	history, e := c.historyAt(ctx, bucket, options.ChangedSince)
	until := cmp.Or(options.ChangedUntil, request.MaxTimestamp)
	return past.View{History: history.Bucket, At: until, ChangedSince: options.ChangedSince}.BucketID(), e
}
