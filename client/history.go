package client

import (
	"cmp"
	"context"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
)

// History yields the writes and deletes of a key, newest first, in a bucket with BucketConfig.KeepHistory. The Modified
// of each is the Options.At that reads it. History honors the options R and Fields. An error ends the sequence.
func (c *Client) History(ctx context.Context, bucket, key string) iter.Seq2[api.PastVersion, error] {
	return func(yield func(api.PastVersion, error) bool) {
		for cursor := ""; ; {
			page, err := c.HistoryPage(ctx, bucket, key, 0, cursor)
			if err != nil {
				yield(api.PastVersion{}, err)
				return
			}
			for _, version := range page.Versions {
				if !yield(version, nil) {
					return
				}
			}
			if page.Cursor == "" {
				return
			}
			cursor = page.Cursor
		}
	}
}

// HistoryPage returns one page of what History yields, with about limit versions, and at most 100. See ListPage.
func (c *Client) HistoryPage(ctx context.Context, bucket, key string, limit int, cursor string) (*api.KeyHistory, error) {
	if key == "" {
		return nil, invalidArgument("the key is empty")
	}
	o := &c.options
	if err := cmp.Or(o.checkListing("History"), o.rejectWhere("History"), o.rejectPast("History")); err != nil {
		return nil, err
	}
	r := c.newKeyRequest(http.MethodGet, bucket, key)
	r.Query.Set("history", "true")
	r.Query.Set("limit", strconv.Itoa(cmp.Or(limit, defaultPageSize)))
	setUnlessEmpty(r.Query, "cursor", cursor)
	setUnlessEmpty(r.Query, "fields", o.Fields)
	page := &api.KeyHistory{}
	if err := c.Do(ctx, r, page); err != nil {
		return nil, err
	}
	return page, nil
}

// ListChanged is List for the keys that were written or deleted from since to until, both included, in a bucket with
// BucketConfig.KeepHistory. A zero until means no bound.
func (c *Client) ListChanged(ctx context.Context, bucket, prefix string, since, until time.Time) iter.Seq2[string, error] {
	// A zero since is sent too, and refused, or this would list all keys.
	query := url.Values{"changed_since": {since.UTC().Format(time.RFC3339Nano)}}
	setTime(query, "changed_until", until)
	return c.listKeys(ctx, bucket, prefix, query)
}

// Erase permanently deletes a key with its history, whatever a session has seen of it. It needs the write and manage
// grants, and refuses all Options. After an error with the outcome api.Unknown, call it again.
func (c *Client) Erase(ctx context.Context, bucket, key string) (*api.Object, error) {
	if err := c.options.rejectAll("Erase"); err != nil {
		return nil, err
	}
	r := c.newKeyRequest(http.MethodDelete, bucket, key)
	r.Query.Set("erase", "true")
	object := &api.Object{}
	if err := c.Do(ctx, r, object); err != nil {
		return nil, err
	}
	c.session.rememberAbsence(r.Path, object.Context)
	return object, nil
}

// withoutSessionInPast returns c, but without its session if it reads the past. That cannot be as new as the session's
// contexts, and its own contexts would make the session go back in time.
func (c *Client) withoutSessionInPast() *Client {
	if c.options.At.IsZero() {
		return c
	}
	other := *c
	other.session = nil
	return &other
}
