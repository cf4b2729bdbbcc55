package client

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/rondodb/rondo/api"
)

// Update performs a read-modify-write: it reads a key, calls merge with all its versions, and
// replaces them with the result. If the key does not exist, merge gets no versions. Concurrent
// writes become siblings, until the key is merged again. In a linearizable bucket, Update is a
// compare-and-set loop instead: after a conflict, it reads the key and calls merge again.
//
// The result keeps the content type and the expiry that were read, unless Options.ContentType or
// Options.TTL is set. Of siblings, those are the type of the newest, and the latest expiry.
//
// Update retries a few times if the write was certainly not applied. It never retries after the
// outcome api.Unknown, because merge could then apply its change twice.
func (c *Client) Update(ctx context.Context, bucket, key string, merge func(versions []api.Value) ([]byte, error)) (*api.Object, error) {
	if err := c.options.checkUpdate(); err != nil {
		return nil, err
	}
	c = c.beginCall(ctx)
	failures := 0
	for try := 0; ; try++ {
		object, err := c.Get(ctx, bucket, key)
		if err == nil {
			var value []byte
			value, err = merge(object.Values)
			if err != nil {
				return nil, err
			}
			// After a wait, the value could overwrite newer writes, so this loop reads the key again.
			object, err = c.WithoutOverloadRetries().replace(ctx, bucket, key, object, value)
		}

		var e *Error
		if !errors.As(err, &e) || e.Outcome == api.Unknown {
			return object, err
		}
		e.Outcome = api.NotApplied // a failed read has none, but to the caller, this is a write
		isRetryable := IsTemporary(err) || e.Code == api.CodeTooManySiblings
		// After a conflict, another client has made progress. Overload is waited out until the time limit.
		if !IsPreconditionFailed(err) && e.Code != api.CodeOverloaded {
			failures++
			if !isRetryable || failures == maxTries {
				return object, err
			}
		}
		if !waitToRetry(ctx, c.call.deadline, try, e) {
			e.Err = cmp.Or(e.Err, context.Cause(ctx))
			return nil, err
		}
	}
}

// replace writes a value in place of the versions that were read, with their type and expiry.
func (c *Client) replace(ctx context.Context, bucket, key string, read *api.Object, value []byte) (*api.Object, error) {
	options := c.options
	options.Context = read.Context
	if len(read.Values) == 0 {
		return c.With(options).Put(ctx, bucket, key, value)
	}

	options.ContentType = cmp.Or(options.ContentType, read.Values[0].ContentType)
	if slices.ContainsFunc(read.Values, func(v api.Value) bool { return v.Expires.IsZero() }) {
		options.TTL = cmp.Or(options.TTL, NoExpiry)
	}
	writer := c.With(options)
	r := writer.newPutRequest(bucket, key, value)
	if options.TTL == 0 {
		latest := slices.MaxFunc(read.Values, func(a, b api.Value) int { return a.Expires.Compare(b.Expires) })
		setTime(r.Query, "expires", latest.Expires)
	}
	return writer.sendKeyRequest(ctx, r)
}
