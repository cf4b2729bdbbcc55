package bulk

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/pacing"
)

// Empty deletes the keys of a bucket that have a prefix. A node does the work and streams its progress.
// If that node fails, the deletion resumes at the last reported cursor, possibly on another node.
type Empty struct {
	client *client.Client
	bucket string
	prefix string

	cursor             string       // where the next request resumes
	deleted            atomic.Int64 // keys reported as deleted by all requests so far
	mayHaveDeletedMore bool         // a request failed with an unknown outcome
}

// NewEmpty prepares a deletion. The prefix "" selects all keys.
func (e Engine) NewEmpty(bucket, prefix string) *Empty {
	return &Empty{client: e.Client, bucket: bucket, prefix: prefix}
}

// Progress returns how many keys are known to be deleted.
func (d *Empty) Progress() int64 { return d.deleted.Load() }

// MayHaveDeleted reports whether any key may have been deleted. Call it after Run.
func (d *Empty) MayHaveDeleted() bool { return d.Progress() > 0 || d.mayHaveDeletedMore }

// Run sends requests until one completes or fails permanently, or maxAttempts in a row make no
// progress.
func (d *Empty) Run(ctx context.Context) error {
	failures := 0
	for {
		progressed, err := d.sendDeleteRequest(ctx)
		if ctx.Err() != nil {
			return ErrInterrupted
		}
		var problem *client.Error
		isRequestError := errors.As(err, &problem) // otherwise the node reported it in the stream
		if isRequestError && problem.Outcome == api.Unknown {
			d.mayHaveDeletedMore = true
		}

		failures++
		if progressed {
			failures = 0
		}
		isPermanent := isRequestError && !client.IsTemporary(err)
		if err == nil || isPermanent || failures >= maxAttempts {
			return err
		}
		_ = pacing.Sleep(ctx, nodeRetry.Delay(failures, err)) // if ctx ends, the next attempt fails
	}
}

// sendDeleteRequest sends one request, and reports whether that advanced the cursor or deleted
// anything.
func (d *Empty) sendDeleteRequest(ctx context.Context) (progressed bool, err error) {
	startCursor := d.cursor
	deletedBefore := d.deleted.Load()
	streamError := "" // from the latest progress report
	err = admin.DeleteByPrefix(ctx, d.client, d.bucket, d.prefix, startCursor, func(progress api.BulkDeleteProgress) {
		progressed = progressed || progress.Cursor != startCursor || progress.Deleted > 0
		d.cursor = progress.Cursor
		d.deleted.Store(deletedBefore + progress.Deleted) // each request counts from zero
		streamError = progress.Error
	})
	if err == nil && streamError != "" {
		return progressed, errors.New(streamError)
	}
	return progressed, err
}
