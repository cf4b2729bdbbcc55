package kv

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/vclock"
)

// Backups list the entries of a history, and restores write them in batches. In those requests, c.Bucket is the bucket
// that keeps the history, so that logs and metrics show no other name. Only c.BucketID is that of the history.

// parseBucketOrHistory is parseBucket for listings and batches, which also accept call.HistorySource.
func parseBucketOrHistory(c *call.Call) error {
	c.Bucket = call.HistorySource(c.Request.URL)
	if c.Bucket != "" {
		return nil
	}
	return parseBucket(c, call.KVPrefix)
}

// checkEntryListing refuses the options that take the names or values of entries for those of keys.
func checkEntryListing(c *call.Call, options *quorum.ListOptions) error {
	isSelective := options.Prefix+options.From+options.To+options.By != "" || options.Where != nil
	if call.HistorySource(c.Request.URL) != "" && (isSelective || options.Salvage) {
		return problem.Invalid("the entries of a history can be listed only as a backup does: to read the past of a key, use history=true or at")
	}
	return nil
}

// checkEntryOperation returns an error unless an operation gets an entry, or restores a valid one that is missing.
func (h *Handlers) checkEntryOperation(c *call.Call, op *api.Operation) error {
	switch {
	case !past.IsValidName(c.Key) || len(past.KeyOf(c.Key)) > api.MaxKey:
		return problem.Invalid("this is not the name of a history entry")
	case op.Get:
		return nil
	case op.Restore == nil || !op.IfMissing:
		return problem.Invalid(`history entries cannot be changed: use only "get", or "restore" with "if_missing"`)
	case h.config.Buckets.Histories()[c.BucketID].Restoring == 0:
		return problem.Invalid("the history of bucket %s is not being restored", c.Bucket)
	case c.Key == past.ErasureName(past.KeyOf(c.Key)): // it has only an expiry
		return nil
	}
	for _, value := range op.Restore {
		if _, err := vclock.DecodeObject(value.Data); err != nil {
			return problem.Invalid("the value is not a history entry: %v", err)
		}
	}
	return nil
}

// RestoreHistory serves an api.HistoryRestore.
func (h *Handlers) RestoreHistory(c *call.Call) error {
	var step api.HistoryRestore
	if err := c.ReadJSON(&step, `send an object such as {"bucket":"carts","id":1}`); err != nil {
		return err
	}
	if err := call.CheckBucketName(step.Bucket); err != nil {
		return err
	}
	if step.ID == 0 {
		return problem.Invalid("id is missing")
	}
	c.Bucket = step.Bucket
	if err := c.Hooks.RequireAudit(); err != nil {
		return err
	}

	ctx, cancel := c.Context()
	defer cancel()
	if err := h.config.Buckets.RestoreHistory(ctx, c.Bucket, step.ID, timeToTimestamp(step.Since)); err != nil {
		return err
	}
	return h.sendSettings(c)
}
