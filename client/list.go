package client

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"math"
	"net/http"
	"net/url"
	"strconv"

	"github.com/rondodb/rondo/api"
)

// List yields the keys of a bucket that begin with prefix, in no particular order. With "", those
// are all keys. A key that exists throughout the listing is yielded exactly once. An error ends the
// sequence.
//
// List, Group and Find honor the options R and Sloppy. They refuse IfAbsent, IfMatch, Context,
// Once, ReturnValue and FullReceipt.
func (c *Client) List(ctx context.Context, bucket, prefix string) iter.Seq2[string, error] {
	query := url.Values{}
	setUnlessEmpty(query, "prefix", prefix)
	return func(yield func(string, error) bool) {
		for key, err := range paginate[api.Key](ctx, c, bucket, query, math.MaxInt, api.MaxPageKeys) {
			if !yield(string(key), err) {
				return
			}
		}
	}
}

// Range restricts Client.Group or Client.Find. The zero value selects everything.
type Range struct {
	// From is inclusive and To exclusive; "" means unbounded. In a group, both are compared with
	// the part of the key after the prefix.
	From, To string
	Reverse  bool // descending order
	Limit    int  // maximum number of keys; 0 = no limit
}

// objectPageSize is how many objects Client.Group and Client.Find ask for at a time.
const objectPageSize = 200

// Group yields the keys of one key group that begin with prefix, in order, with their values but
// without receipts. The bucket must have a group delimiter, and prefix must contain it, as in
// "room42/". An error ends the sequence.
func (c *Client) Group(ctx context.Context, bucket, prefix string, r Range) iter.Seq2[*api.Object, error] {
	return c.listObjects(ctx, bucket, r, url.Values{"prefix": {prefix}})
}

// Query selects keys by a secondary index.
type Query struct {
	By string   // the index, such as "email" or "customer,created"
	Is []string // exact values for the leading fields of the index
	// Range applies to the next field of the index.
	Range
}

// Find yields the keys that match a query, in index order, with their values but without receipts.
// An error ends the sequence.
func (c *Client) Find(ctx context.Context, bucket string, q Query) iter.Seq2[*api.Object, error] {
	return c.listObjects(ctx, bucket, q.Range, url.Values{"by": {q.By}, "is": q.Is})
}

// listObjects yields the keys of a range, with their values.
func (c *Client) listObjects(ctx context.Context, bucket string, r Range, query url.Values) iter.Seq2[*api.Object, error] {
	setUnlessEmpty(query, "from", r.From)
	setUnlessEmpty(query, "to", r.To)
	query.Set("values", "true")
	query.Set("reverse", strconv.FormatBool(r.Reverse))
	return func(yield func(*api.Object, error) bool) {
		if r.Limit < 0 {
			yield(nil, invalidArgument("Range.Limit is negative: use 0 for no limit"))
			return
		}
		limit := cmp.Or(r.Limit, math.MaxInt)
		for object, err := range paginate[api.Object](ctx, c, bucket, query, limit, objectPageSize) {
			if err != nil {
				yield(nil, err)
				return
			}
			object.Bucket = bucket
			if !yield(&object, nil) {
				return
			}
		}
	}
}

// setUnlessEmpty sets an optional parameter. Nodes reject empty ones.
func setUnlessEmpty(query url.Values, name, value string) {
	if value != "" {
		query.Set(name, value)
	}
}

// paginate yields up to limit elements of a listing, and requests size of them per page.
func paginate[T any](ctx context.Context, c *Client, bucket string, query url.Values, limit, size int) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var none T
		if err := c.options.checkListing("a listing"); err != nil {
			yield(none, err)
			return
		}
		query := maps.Clone(query)
		if c.options.Sloppy != nil {
			query.Set("sloppy", strconv.FormatBool(*c.options.Sloppy))
		}
		if c.options.R != "" {
			query.Set("r", c.options.R)
		}
		for left := limit; left > 0; {
			query.Set("limit", strconv.Itoa(min(left, size)))
			var page api.Page[T]
			r := Request{Path: keysPath + url.PathEscape(bucket), Query: query, Timed: true}
			err := c.Do(ctx, r, &page)
			if err == nil && query.Has("reverse") && page.Receipt == nil { // only ordered pages have a receipt
				err = &Error{Problem: api.Problem{
					Status: http.StatusBadRequest,
					Code:   api.CodeInvalidArgument,
					Detail: fmt.Sprintf("the keys that begin with %q are not one group: end the prefix with the bucket's group delimiter",
						query.Get("prefix")),
				}}
			}
			if err != nil {
				yield(none, err)
				return
			}
			for _, element := range page.Keys {
				if object, ok := any(&element).(api.Response); ok {
					*object.Meta() = api.ResponseMeta{From: page.From}
				}
				if !yield(element, nil) {
					return
				}
			}
			left -= len(page.Keys)
			if page.Cursor == "" {
				return
			}
			query.Set("cursor", page.Cursor)
		}
	}
}
