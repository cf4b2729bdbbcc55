package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/rondodb/rondo/api"
)

const bucketsPath = "/v1/buckets/"

// BucketConfig holds changes to the settings of a bucket, which api.Bucket describes. A zero field leaves
// its setting as it is.
type BucketConfig struct {
	N           int           `json:"n,omitzero"`
	R           api.Level     `json:"r,omitzero"`
	W           api.Level     `json:"w,omitzero"`
	DW          api.Level     `json:"dw,omitzero"`
	Sloppy      *bool         `json:"sloppy,omitzero"`
	Resolve     string        `json:"resolve,omitzero"`     // "siblings", "lww" or "merge"
	Consistency string        `json:"consistency,omitzero"` // api.Linearizable
	TTL         time.Duration `json:"-"`                    // at least 1 s, or NoExpiry
	Group       string        `json:"group,omitzero"`
	Index       []string      `json:"index,omitzero"` // indexes to add; see DropIndex
	Backup      *bool         `json:"backup,omitzero"`
	// KeepChanges is how long the tokens of Client.Changes last; 0 turns that off. It is a preview.
	KeepChanges *time.Duration `json:"-"`
	// KeepHistory is how long earlier versions stay readable. A shorter time discards the older ones, and 0 all.
	KeepHistory *time.Duration `json:"-"`
}

// encodeRetention returns "" for a setting that stays as it is.
func encodeRetention(d *time.Duration) string {
	if d == nil {
		return ""
	}
	return d.String()
}

// ConfigureBucket changes the settings of a bucket, and returns all of them. It needs the manage grant.
// It never drops an index, and repeating it changes nothing, so an application can call it whenever it starts.
//
// N, Group, Consistency and Resolve "merge" must be set before the first write to the bucket.
// ConfigureBucket, DropIndex, DropBucket and DeletePrefix refuse all Options.
func (c *Client) ConfigureBucket(ctx context.Context, bucket string, config BucketConfig) (*api.BucketSettings, error) {
	if err := cmp.Or(c.options.rejectAll("ConfigureBucket"), checkTTL("BucketConfig.TTL", config.TTL)); err != nil {
		return nil, err
	}
	body, err := json.Marshal(struct {
		BucketConfig
		TTL         string `json:"ttl,omitzero"`
		KeepChanges string `json:"keep_changes,omitzero"`
		KeepHistory string `json:"keep_history,omitzero"`
	}{config, encodeTTL(config.TTL), encodeRetention(config.KeepChanges), encodeRetention(config.KeepHistory)})
	if err != nil {
		return nil, invalidArgument(fmt.Sprintf("encode the settings: %v", err))
	}
	if string(body) == "{}" {
		return nil, invalidArgument("no setting is given, and a zero field leaves one as it is: for no expiry, set TTL to NoExpiry")
	}

	r := Request{Method: http.MethodPatch, Path: bucketsPath + url.PathEscape(bucket), Timed: true, Body: body}
	settings := &api.BucketSettings{}
	if err := c.Do(ctx, r, settings); err != nil {
		return nil, err
	}
	return settings, nil
}

// DropIndex removes a secondary index, such as "customer,created". It needs the manage grant. Dropping an
// index that the bucket does not have is not an error.
func (c *Client) DropIndex(ctx context.Context, bucket, index string) error {
	if err := c.options.rejectAll("DropIndex"); err != nil {
		return err
	}
	body, err := json.Marshal(map[string][]string{"drop_index": {index}})
	if err != nil {
		return invalidArgument(fmt.Sprintf("encode the index: %v", err))
	}
	r := Request{Method: http.MethodPatch, Path: bucketsPath + url.PathEscape(bucket), Timed: true, Body: body}
	return c.Do(ctx, r, nil)
}

// DropBucket permanently removes a bucket with its keys and settings. It needs the manage grant. Dropping
// a bucket that was never used is not an error.
func (c *Client) DropBucket(ctx context.Context, bucket string) error {
	if err := c.options.rejectAll("DropBucket"); err != nil {
		return err
	}
	r := Request{
		Method: http.MethodDelete,
		Path:   bucketsPath + url.PathEscape(bucket),
		Query:  url.Values{"drop": {"true"}},
		Timed:  true,
	}
	if err := c.Do(ctx, r, nil); err != nil {
		return err
	}
	c.session.forget(bucket, "") // nodes reject the contexts of a dropped bucket
	return nil
}

// DeletePrefix deletes all keys that begin with prefix, which must not be empty, and returns their number.
// It is not atomic: after an error with the outcome api.Unknown, call it again to delete the rest.
//
// Unless Config.Timeout or the context limits it, it continues for as long as it makes progress.
func (c *Client) DeletePrefix(ctx context.Context, bucket, prefix string) (deleted int64, err error) {
	if err := c.options.rejectAll("DeletePrefix"); err != nil {
		return 0, err
	}
	if prefix == "" {
		return 0, invalidArgument("the prefix is empty: to delete all keys, use DropBucket")
	}
	c = c.beginCall(ctx)
	deadline, err := c.admit(ctx, 0)
	if err != nil {
		return 0, err
	}
	held := &slot{limiter: &c.limiters.requests}
	defer func() { held.release(err) }()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(time.Until(deadline), func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()

	var progress api.BulkDeleteProgress
	r := Request{
		Method: http.MethodDelete,
		Path:   keysPath + url.PathEscape(bucket),
		Query:  url.Values{"prefix": {prefix}},
		slot:   held,
		Each: func(line []byte) error {
			if c.call.hasDefaultLimit {
				timeout.Reset(defaultTimeout)
			}
			return json.Unmarshal(line, &progress)
		},
	}
	err = c.retryOverloaded(ctx, deadline, held, func() error {
		_, err := c.streamLines(ctx, r)
		return err
	})
	if _, isRequestError := errors.AsType[*Error](err); isRequestError {
		return progress.Deleted, err
	}
	if !progress.OK {
		cause := cmp.Or(err, errors.New(cmp.Or(progress.Error, "the response has ended early")))
		return progress.Deleted, &Error{Problem: api.Problem{Code: CodeIncomplete, Outcome: api.Unknown}, Err: cause}
	}
	c.session.forget(bucket, prefix) // their revisions would no longer match
	return progress.Deleted, nil
}
