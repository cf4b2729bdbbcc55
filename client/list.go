package client

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"math"
	"net/url"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
)

// List yields the keys of a bucket that begin with prefix, in no particular order. With "", those
// are all keys. A key that exists throughout the listing is yielded exactly once. An error ends the
// sequence.
//
// List, Scan, Group and Find, and their forms for one page, honor the options R, Sloppy, At and Where, and Fields if
// they return values. They refuse IfAbsent, IfMatch, Context, Once, ReturnValue and FullReceipt. Each page
// has its own time limit.
func (c *Client) List(ctx context.Context, bucket, prefix string) iter.Seq2[string, error] {
	return c.listKeys(ctx, bucket, prefix, url.Values{})
}

func (c *Client) listKeys(ctx context.Context, bucket, prefix string, query url.Values) iter.Seq2[string, error] {
	setUnlessEmpty(query, "prefix", prefix)
	return func(yield func(string, error) bool) {
		for key, err := range paginate[api.Key](ctx, c, bucket, query, math.MaxInt, api.MaxPageKeys) {
			if !yield(string(key), err) {
				return
			}
		}
	}
}

// Scan is List with the values of the keys, but without receipts.
func (c *Client) Scan(ctx context.Context, bucket, prefix string) iter.Seq2[*api.Object, error] {
	return c.listObjects(ctx, bucket, scanQuery(prefix), 0)
}

func scanQuery(prefix string) url.Values {
	query := url.Values{"values": {"true"}}
	setUnlessEmpty(query, "prefix", prefix)
	return query
}

// Range restricts Client.Group or Client.Find. The zero value selects everything.
type Range struct {
	// From is inclusive and To exclusive; "" means unbounded. In a group, both are compared with
	// the part of the key after the prefix.
	From, To string
	Reverse  bool // descending order
	Limit    int  // maximum number of keys; 0 = no limit, or 100 for one page
}

// query adds the parameters for the range, with values, to those that select the keys.
func (r Range) query(selection url.Values) url.Values {
	setUnlessEmpty(selection, "from", r.From)
	setUnlessEmpty(selection, "to", r.To)
	selection.Set("values", "true")
	selection.Set("reverse", strconv.FormatBool(r.Reverse))
	return selection
}

const (
	objectPageSize  = 200 // how many objects Client.Scan, Client.Group and Client.Find ask for at a time
	defaultPageSize = 100 // of the calls that return one page
)

// Group yields the keys of one key group that begin with prefix, in order, with their values but
// without receipts. The bucket must have a group delimiter, and prefix must contain it, as in
// "room42/". An error ends the sequence.
func (c *Client) Group(ctx context.Context, bucket, prefix string, r Range) iter.Seq2[*api.Object, error] {
	return c.listObjects(ctx, bucket, r.query(url.Values{"prefix": {prefix}}), r.Limit)
}

// Query selects keys by a secondary index.
type Query struct {
	By string   // the index, such as "email" or "customer,created"
	Is []string // exact values for the leading fields of the index; nil or at least one
	// Prefix selects only the keys that begin with it. It applies to the key, not to a field.
	Prefix string
	// Range applies to the next field of the index.
	Range
}

func (q Query) query() url.Values {
	selection := url.Values{"by": {q.By}, "is": q.Is}
	setUnlessEmpty(selection, "prefix", q.Prefix)
	return q.Range.query(selection)
}

// Find yields the keys that match a query, in index order, with their values but without receipts.
// An error ends the sequence.
func (c *Client) Find(ctx context.Context, bucket string, q Query) iter.Seq2[*api.Object, error] {
	return c.listObjects(ctx, bucket, q.query(), q.Limit)
}

// Count returns how many keys a listing has, without fetching them. Give it a prefix as for List, a prefix
// and q.Range as for Group, or "" and a query as for Find. It has the options and guarantees of those, but
// refuses q.Limit and q.Reverse. A long count takes several requests, each with its own time limit.
func (c *Client) Count(ctx context.Context, bucket, prefix string, q Query) (int64, error) {
	if q.Limit != 0 || q.Reverse {
		return 0, invalidArgument("Count does not support Range.Limit and Range.Reverse: leave them out")
	}
	if prefix != "" && q.Prefix != "" {
		return 0, invalidArgument("Count got both a prefix and Query.Prefix: leave one out")
	}
	query := url.Values{"count": {"true"}, "is": q.Is}
	setUnlessEmpty(query, "prefix", cmp.Or(prefix, q.Prefix))
	setUnlessEmpty(query, "by", q.By)
	setUnlessEmpty(query, "from", q.From)
	setUnlessEmpty(query, "to", q.To)

	var total int64
	cursor := ""
	for {
		var part api.Count
		if err := c.sendListing(ctx, newListing(bucket, query), cursor, &part); err != nil {
			return 0, err
		}
		total += part.Count
		if part.Cursor == "" {
			return total, nil
		}
		cursor = part.Cursor
	}
}

// ListPage returns one page of the keys that begin with prefix, with their values. It has at most limit
// keys, up to api.MaxPageKeys; 0 means 100. cursor is "" for the first page, and otherwise the Cursor of
// the previous one. A page can be short or empty: only one without a cursor is the last.
func (c *Client) ListPage(ctx context.Context, bucket, prefix string, limit int, cursor string) (*api.Page[api.Object], error) {
	return c.objectPage(ctx, bucket, scanQuery(prefix), limit, cursor)
}

// GroupPage returns one page of what Group yields, with at most r.Limit keys. See ListPage.
func (c *Client) GroupPage(ctx context.Context, bucket, prefix string, r Range, cursor string) (*api.Page[api.Object], error) {
	return c.objectPage(ctx, bucket, r.query(url.Values{"prefix": {prefix}}), r.Limit, cursor)
}

// FindPage returns one page of what Find yields, with at most q.Limit keys. See ListPage.
func (c *Client) FindPage(ctx context.Context, bucket string, q Query, cursor string) (*api.Page[api.Object], error) {
	return c.objectPage(ctx, bucket, q.query(), q.Limit, cursor)
}

func (c *Client) objectPage(ctx context.Context, bucket string, query url.Values, limit int, cursor string) (*api.Page[api.Object], error) {
	page, err := readPage[api.Object](ctx, c, newListing(bucket, query), cmp.Or(limit, defaultPageSize), cursor)
	if err != nil {
		return nil, err
	}
	for i := range page.Keys {
		page.Keys[i].Bucket = bucket
	}
	return page, nil
}

// listObjects yields up to limit keys with their values, or all if it is 0.
func (c *Client) listObjects(ctx context.Context, bucket string, query url.Values, limit int) iter.Seq2[*api.Object, error] {
	return func(yield func(*api.Object, error) bool) {
		if limit < 0 {
			yield(nil, invalidArgument("Range.Limit is negative: use 0 for no limit"))
			return
		}
		limit := cmp.Or(limit, math.MaxInt)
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

// setTime sets an optional parameter, with all its digits.
func setTime(query url.Values, name string, t time.Time) {
	if !t.IsZero() {
		query.Set(name, t.UTC().Format(time.RFC3339Nano))
	}
}

// paginate yields up to limit elements of a listing, and requests size of them per page.
func paginate[T any](ctx context.Context, c *Client, bucket string, query url.Values, limit, size int) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		r := newListing(bucket, query)
		r.dropsRaw = true
		cursor := ""
		for left := limit; left > 0; {
			page, err := readPage[T](ctx, c, r, min(left, size), cursor)
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, element := range page.Keys {
				if !yield(element, nil) {
					return
				}
			}
			if page.Cursor == "" {
				return
			}
			left -= len(page.Keys)
			cursor = page.Cursor
		}
	}
}

// sendListing makes one request of a listing or a count. It adds the cursor and the options to query.
func (c *Client) sendListing(ctx context.Context, r Request, cursor string, out api.Response) error {
	query := r.Query
	if err := c.options.checkListing("a listing"); err != nil {
		return err
	}
	if err := c.options.rejectFields("a listing or count without values"); err != nil && !query.Has("values") {
		return err
	}
	if values := query["is"]; values != nil && len(values) == 0 {
		return invalidArgument("Query.Is is empty, and would match every key: give it a value, or leave it nil")
	}
	setUnlessEmpty(query, "cursor", cursor)
	setUnlessEmpty(query, "r", c.options.R)
	setUnlessEmpty(query, "where", c.options.Where)
	setUnlessEmpty(query, "fields", c.options.Fields)
	setTime(query, "at", c.options.At)
	if c.options.Sloppy != nil {
		query.Set("sloppy", strconv.FormatBool(*c.options.Sloppy))
	}
	return c.Do(ctx, r, out)
}

func newListing(bucket string, query url.Values) Request {
	return Request{Path: keysPath + url.PathEscape(bucket), Query: query, Timed: true}
}

// readPage reads one page of a listing. It does not modify r.Query.
func readPage[T any](ctx context.Context, c *Client, r Request, size int, cursor string) (*api.Page[T], error) {
	query := maps.Clone(r.Query)
	r.Query = query
	query.Set("limit", strconv.Itoa(size))
	page := &api.Page[T]{}
	if err := c.sendListing(ctx, r, cursor, page); err != nil {
		return nil, err
	}
	if query.Has("reverse") && page.Receipt == nil { // only ordered pages have a receipt
		return nil, invalidArgument(fmt.Sprintf("the keys that begin with %q are not one group: end the prefix with the bucket's group delimiter", query.Get("prefix")))
	}
	for i := range page.Keys {
		if object, ok := any(&page.Keys[i]).(api.Response); ok {
			*object.Meta() = api.ResponseMeta{From: page.From}
		}
	}
	return page, nil
}
