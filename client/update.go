package client

import (
	"context"
	"errors"

	"github.com/rondodb/rondo/api"
)

// Update performs a read-modify-write: it reads a key, calls merge with all its versions, and
// replaces them with the result. If the key does not exist, merge gets no versions. Concurrent
// writes become siblings, until the key is merged again. In a linearizable bucket, Update is a
// compare-and-set loop instead: after a conflict, it reads the key and calls merge again.
//
// Update retries a few times if the write was certainly not applied. It never retries after the
// outcome api.Unknown, because merge could then apply its change twice.
func (c *Client) Update(ctx context.Context, bucket, key string, merge func(versions []api.Value) ([]byte, error)) (*api.Object, error) {
	if err := c.options.checkUpdate(); err != nil {
		return nil, err
	}
	for try := 1; ; try++ {
		object, err := c.Get(ctx, bucket, key)
		if err == nil {
			var value []byte
			value, err = merge(object.Values)
			if err != nil {
				return nil, err
			}
			options := c.options
			options.Context = object.Context
			object, err = c.With(options).Put(ctx, bucket, key, value)
		}

		var e *Error
		if !errors.As(err, &e) || e.Outcome == api.Unknown {
			return object, err
		}
		e.Outcome = api.NotApplied // a failed read has none, but to the caller, this is a write
		isRetryable := IsTemporary(err) || e.Code == api.CodeTooManySiblings
		if IsPreconditionFailed(err) {
			try-- // another client made progress, so a conflict does not use up an attempt
		} else if !isRetryable || try == maxTries {
			return object, err
		}
		if !waitToRetry(ctx, try, e) {
			return nil, err
		}
	}
}
