package kv

import (
	"context"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// Limits of deletes by prefix.
const (
	maxPrefixDeletes = 4                // concurrent requests on one node
	pageAttempts     = 6                // attempts to list a page, and to delete its keys
	pageRetryDelay   = time.Second      // between two attempts
	pageTimeout      = 10 * time.Second // of one attempt
)

// DeletePrefixQuery holds the parameters of a delete by prefix, apart from Call.Prefix.
type DeletePrefixQuery struct {
	all    bool   // delete every key; it takes the place of a prefix
	cursor string // where to resume an earlier request
}

// ParseDeletePrefixQuery parses the parameters of Handlers.DeletePrefix. It sets c.Prefix, on which
// authorization depends.
func ParseDeletePrefixQuery(c *call.Call) DeletePrefixQuery {
	c.RefusePretty("a stream of lines")
	var query DeletePrefixQuery
	c.Prefix = keyPartParam(&c.Query, "prefix")
	query.all = c.Query.Bool("all")
	query.cursor = c.Query.String("cursor")
	return query
}

// DeletePrefix serves DELETE of a bucket: it deletes all keys with a prefix, page by page, and sends
// one line of progress for each page. It has no timeout, but stops at the deadline or when the client
// disconnects. Each line has a cursor with which another request can resume.
func (h *Handlers) DeletePrefix(c *call.Call, query DeletePrefixQuery) error {
	if err := h.prepareDeletePrefix(c, query); err != nil {
		return err
	}
	user := c.QuotaAccount().User()
	if err := h.prefixDeletes.TryAcquire(user, 1); err != nil {
		return request.LimitError(err)
	}
	defer h.prefixDeletes.Release(user, 1)
	ctx, cancel := c.StreamContext()
	defer cancel()

	progress := api.BulkDeleteProgress{Cursor: query.cursor}
	for !progress.Done {
		deleted, nextCursor, err := h.deletePage(ctx, c, progress.Cursor)
		err = call.StreamError(ctx, err)
		if err != nil && !c.Response.HasStarted() && deleted == 0 {
			return err
		}

		progress.Seconds = time.Since(c.Start).Seconds()
		progress.Deleted += int64(deleted)
		if err != nil {
			progress.Done = true
			progress.Error = problem.Detail(err)
		} else {
			progress.Cursor = nextCursor
			progress.Done = nextCursor == ""
			progress.OK = progress.Done
		}
		if err := c.Response.SendJSONLine(progress); err != nil {
			return nil // the client has disconnected
		}
	}
	return nil
}

// prepareDeletePrefix validates a delete by prefix, and opens its bucket.
func (h *Handlers) prepareDeletePrefix(c *call.Call, query DeletePrefixQuery) error {
	if err := parseBucket(c, call.KVPrefix); err != nil {
		return err
	}
	if err := CheckWritable(h.config.Node); err != nil {
		return err
	}
	if err := rejectKeyHeaders(c.Request.Header, call.SingleKeyOnly); err != nil {
		return err
	}
	hasPrefix := c.Prefix != ""
	if hasPrefix == query.all {
		return problem.Invalid("give either prefix or all=true: ?prefix=a/ deletes the keys that begin with a/, and ?all=true all keys of the bucket")
	}
	return h.openBucket(c, consistencyLevels{})
}

// deletePage deletes the keys of the page at cursor. It returns how many it deleted, and the cursor of
// the next page, or "" after the last one. After an error, the client resumes at the same cursor, and
// the page then has only the keys that are left.
func (h *Handlers) deletePage(ctx context.Context, c *call.Call, cursor string) (deleted int, nextCursor string, err error) {
	if err := ctx.Err(); err != nil {
		return 0, "", err
	}
	if err := CheckWritable(h.config.Node); err != nil {
		return 0, "", err
	}
	_, settings := h.config.Buckets.Resolve(c.Bucket)
	page, err := h.listPageToDelete(ctx, c, settings, cursor)
	if err != nil {
		return 0, "", err
	}

	options := prefixDeleteOptions(settings)
	options.StartBy = c.Deadline

	// Only the keys that failed are retried: another client may have written the others again.
	remaining := page.Keys
	for attempt := 1; len(remaining) > 0; attempt++ {
		before := len(remaining)
		remaining, err = h.deleteKeys(ctx, c.BucketID, remaining, options)
		if len(remaining) < before {
			attempt = 1 // keys with many index entries may need many batches
		}
		if err != nil && !waitForRetry(ctx, attempt) {
			return len(page.Keys) - len(remaining), "", err
		}
	}
	return len(page.Keys), page.Cursor, CheckStillWritable(h.config.Node)
}

// listPageToDelete lists the page at cursor. Once the response has started, it retries failures.
// Before that it fails at once, so that the client gets an error status.
func (h *Handlers) listPageToDelete(ctx context.Context, c *call.Call, settings request.Bucket, cursor string) (quorum.ListPage, error) {
	options := quorum.ListOptions{Prefix: c.Prefix, Limit: api.MaxPageKeys, Cursor: cursor, R: request.EachQuorum}
	if settings.Linearizable {
		// A linearizable bucket has no region-local writes, and a majority may still be available
		// while one region is down.
		options.R = request.Quorum
	}

	for attempt := 1; ; attempt++ {
		attemptCtx, cancel := context.WithTimeout(ctx, pageTimeout)
		page, err := h.config.Coordinator.List(attemptCtx, c.BucketID, options)
		cancel()
		if err == nil {
			return page, nil
		}
		if !c.Response.HasStarted() || !waitForRetry(ctx, attempt) {
			return quorum.ListPage{}, err
		}
	}
}

// deleteKeys deletes keys in one batch. It returns the keys that failed, and the first error.
func (h *Handlers) deleteKeys(ctx context.Context, bucket string, keys []string, options quorum.WriteOptions) (failed []string, firstErr error) {
	writes := make([]quorum.Write, len(keys))
	for i, key := range keys {
		writes[i] = quorum.Write{
			Key:     ring.NewKey(bucket, key),
			Value:   request.Value{Delete: true},
			Options: options,
		}
	}

	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	if err := h.config.Coordinator.Batch(ctx, nil, writes, nil); err != nil {
		return keys, err
	}
	for i := range writes {
		if writes[i].Err == nil {
			continue
		}
		failed = append(failed, keys[i])
		if firstErr == nil {
			firstErr = writes[i].Err
		}
	}
	return failed, firstErr
}

// waitForRetry waits after a failed attempt, counted from 1. It returns false if that was the last
// attempt, or if ctx has ended.
func waitForRetry(ctx context.Context, attempt int) bool {
	return attempt < pageAttempts && pacing.Sleep(ctx, pageRetryDelay) == nil
}

// prefixDeleteOptions returns the write options for a delete by prefix. A blind delete replaces only
// the versions on the replicas that it waits for. With less than a strict quorum in each region, it
// could miss the version that the listing has found, and the key would survive.
func prefixDeleteOptions(settings request.Bucket) quorum.WriteOptions {
	options := quorum.WriteOptions{Sloppy: quorum.No}
	if !settings.Linearizable && settings.W != request.All {
		options.W = request.EachQuorum
	}
	return options
}
