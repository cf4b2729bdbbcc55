package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
)

// keysPath is the prefix of the paths of buckets and keys.
const keysPath = "/v1/kv/"

// NoContext is the causal context of a key that was never written. A write with it replaces nothing,
// and becomes a sibling of any existing versions. In a linearizable bucket, the key must not exist.
const NoContext = api.NoContext

// Exists is the condition that a key in a linearizable bucket has a value, whatever its revision. Use
// it as Options.IfMatch, or as the context of an operation in a batch or a transaction. In a merge
// bucket, only patches accept it.
const Exists = api.Exists

// NoExpiry is the TTL of a value that never expires, whatever its bucket's setting.
const NoExpiry time.Duration = math.MaxInt64

// Options apply to all requests of a client; see Client.With. The zero value uses the bucket's
// settings. Reads disregard the options that describe writes, and writes those that describe reads.
// Otherwise, a call that cannot honor an option fails with api.CodeInvalidArgument.
type Options struct {
	// R, W and DW are how many replicas must answer a read, acknowledge a write, and have it synced
	// to disk: a number, or "one", "local", "quorum", "each" or "all".
	R, W, DW string
	// Sloppy allows fallback replicas for owners that are down; nil uses the bucket's setting.
	Sloppy *bool
	// TTL is the time to live of written values, at least 1 s, or NoExpiry.
	TTL time.Duration
	// ContentType is the content type of written values. If it is "", the node detects JSON, text
	// or binary.
	ContentType string
	// Context is the causal context from an earlier response for the same key. A read returns a
	// state at least as new, and a write replaces exactly the versions that the context covers. A
	// write without a context is a blind write, which replaces all existing versions. See also
	// NoContext.
	Context string
	// FullReceipt adds each replica's result to Object.Receipt.
	FullReceipt bool
	// ReturnValue makes writes return the resulting versions. See also ErrResultExpired.
	ReturnValue bool

	// Where is a filter for listings, queries and counts, in JSON: {"city":"Paris","price":{"$lt":10}}.
	// Other calls refuse it.
	Where string
	// Fields cuts the values of gets, batches, listings and queries down to these paths: "name,address.city".
	// Their context is then api.Partial, which writes refuse. Other calls and the gets of a Session refuse it.
	Fields string
	// At, unless it is zero, makes gets, batches of gets, listings and counts read the bucket as it was then. That
	// needs BucketConfig.KeepHistory; see IsOutsideHistory. Such reads are not part of a Session. Other calls refuse it.
	At time.Time

	// IfAbsent and IfMatch are conditions for writes in linearizable buckets: the key must not
	// exist, or must still have this Object.Context. Otherwise nothing is written, and
	// IsPreconditionFailed reports true for the error. "" is no condition, but the context of a
	// successful read is never empty: see NoContext. IfMatch also accepts Exists, which works for
	// patches in merge buckets too.
	IfAbsent bool
	IfMatch  string
	// Once adds an idempotency key to each write in a linearizable bucket, so that the client can
	// retry it and it is applied at most once. Conditional writes there always have one.
	Once bool
}

// condition returns the context on which the options base a write, or "".
func (o *Options) condition() string {
	if o.IfAbsent {
		return NoContext
	}
	if o.IfMatch == Exists {
		return o.Context
	}
	return cmp.Or(o.IfMatch, o.Context)
}

// encodeTTL returns a TTL in the form of the API, or "" if it is not set.
func encodeTTL(ttl time.Duration) string {
	switch ttl {
	case 0:
		return ""
	case NoExpiry:
		return "0s"
	}
	return ttl.String()
}

// pathOf returns the URL path of a key. Sessions use it as their map key.
func pathOf(bucket, key string) string {
	return keysPath + url.PathEscape(bucket) + "/" + EscapeKey(key)
}

// newKeyRequest returns a request on a key, with the client's options.
func (c *Client) newKeyRequest(method, bucket, key string) Request {
	o := &c.options
	r := Request{
		Method: method,
		Path:   pathOf(bucket, key),
		Timed:  true,
		Query:  url.Values{},
		Header: http.Header{},
	}
	for _, level := range [...]struct{ name, value string }{{"r", o.R}, {"w", o.W}, {"dw", o.DW}} {
		if level.value != "" {
			r.Query.Set(level.name, level.value)
		}
	}
	if o.Sloppy != nil {
		r.Query.Set("sloppy", strconv.FormatBool(*o.Sloppy))
	}
	if o.TTL != 0 {
		r.Query.Set("ttl", encodeTTL(o.TTL))
	}
	setTime(r.Query, "at", o.At)
	if o.FullReceipt {
		r.Query.Set("receipt", "full")
	}
	if o.ReturnValue && method != http.MethodPost {
		r.Query.Set("return", "value")
	}
	return r
}

// sendKeyRequest sends a request for one key, with the causal context from the options or the session.
func (c *Client) sendKeyRequest(ctx context.Context, r Request) (*api.Object, error) {
	o := &c.options
	if err := checkTTL("Options.TTL", o.TTL); err != nil {
		return nil, err
	}
	if err := o.rejectWhere("a request on one key"); err != nil {
		return nil, err
	}
	isWrite := !isRead(r.Method)
	if err := cmp.Or(o.rejectFields("a write"), o.rejectPast("a write")); err != nil && isWrite {
		return nil, err
	}
	causalContext := cmp.Or(o.Context, c.session.context(r.Path, r.Method))
	patchesExisting := r.Method == http.MethodPatch && o.IfMatch == Exists
	if o.IfAbsent && isWrite {
		r.Header["If-None-Match"] = []string{"*"}
		causalContext = o.Context
	}
	if o.IfMatch != "" && isWrite {
		r.Header["If-Match"] = []string{`"` + o.IfMatch + `"`}
		if !patchesExisting {
			causalContext = o.Context
		}
	}
	if causalContext != "" {
		r.Header["Rondo-Context"] = []string{causalContext}
	}

	isConditional := o.IfAbsent || o.IfMatch != "" || isRevision(causalContext)
	object := &api.Object{}
	var err error
	switch {
	case patchesExisting && !o.Once:
		err = c.beginCall(ctx).patchExisting(ctx, r, object)
	case isWrite && (o.Once || isConditional):
		err = c.doIdempotent(ctx, r, object)
	default:
		err = c.Do(ctx, r, object)
	}
	var e *Error
	switch {
	case errors.As(err, &e) && e.Code == api.CodeKeyNotFound:
		*object = api.Object{ResponseMeta: e.ResponseMeta, Bucket: e.Bucket, Key: e.Key, Context: e.Context, Modified: e.Modified}
		if e.Receipt != nil {
			if err := json.Unmarshal(e.Receipt, &object.Receipt); err != nil {
				return nil, fmt.Errorf("response from %s: decode JSON: %w", e.From, err)
			}
		}
	case err != nil:
		return nil, err
	}
	switch isNotFound := err != nil; {
	case isNotFound, r.Method == http.MethodDelete:
		c.session.rememberAbsence(r.Path, object.Context)
	case r.Method == http.MethodPatch:
		c.session.rememberPatch(r.Path, o.condition(), object.Context, object.Values)
	default:
		c.session.remember(r.Path, object.Context)
	}
	if object.ResultExpired {
		return object, ErrResultExpired
	}
	return object, nil
}

// Get reads a key with all its versions, newest first. A key that does not exist has none.
func (c *Client) Get(ctx context.Context, bucket, key string) (*api.Object, error) {
	if key == "" {
		return nil, invalidArgument("the key is empty")
	}
	c = c.withoutSessionInPast()
	r := c.newKeyRequest(http.MethodGet, bucket, key)
	if err := c.selectFields(r.Query); err != nil {
		return nil, err
	}
	return c.sendKeyRequest(ctx, r)
}

// selectFields adds Options.Fields to a request that gets keys by name.
func (c *Client) selectFields(query url.Values) error {
	if c.options.Fields != "" && c.session != nil {
		return unsupportedOptionError("a get in a Session", "Fields", "read outside the session, whose next put would erase the other fields")
	}
	setUnlessEmpty(query, "fields", c.options.Fields)
	return nil
}

// Put writes a value, byte for byte.
func (c *Client) Put(ctx context.Context, bucket, key string, value []byte) (*api.Object, error) {
	return c.sendKeyRequest(ctx, c.newPutRequest(bucket, key, value))
}

func (c *Client) newPutRequest(bucket, key string, value []byte) Request {
	r := c.newKeyRequest(http.MethodPut, bucket, key)
	r.Body = value
	if value == nil {
		r.Body = []byte{}
	}
	if c.options.ContentType != "" {
		r.Header["Content-Type"] = []string{c.options.ContentType}
	}
	return r
}

// Patch changes fields of a JSON object, in a bucket with resolve=merge. The patch is a JSON merge
// patch (RFC 7396): null removes a field. {"$add": n} increments a counter, and concurrent
// increments are all kept. Retrying an increment whose outcome is api.Unknown may apply it twice.
//
// Patch also works in a linearizable bucket. There, "$min" and "$max" limit the result of an addition,
// as in {"left":{"$add":-1,"$min":0}}; see IsOutOfBounds.
func (c *Client) Patch(ctx context.Context, bucket, key string, patch []byte) (*api.Object, error) {
	r := c.newKeyRequest(http.MethodPatch, bucket, key)
	r.Body = patch
	return c.sendKeyRequest(ctx, r)
}

// Delete deletes a key. Deleting a key that does not exist is not an error.
func (c *Client) Delete(ctx context.Context, bucket, key string) (*api.Object, error) {
	return c.sendKeyRequest(ctx, c.newKeyRequest(http.MethodDelete, bucket, key))
}

// EscapeKey percent-encodes a key as one segment of Request.Path. It also encodes "/", and the keys
// "." and "..". Proxies may undo that, so in a URL of your own, use it for the "key" parameter.
func EscapeKey(key string) string {
	const hex = "0123456789ABCDEF"
	dots := key == "." || key == ".."
	var s strings.Builder
	s.Grow(len(key) + 16)
	for i := range len(key) {
		c := key[i]
		isSafeMark := c == '-' || c == '_' || c == '~' || c == '.' && !dots
		if isAlphanumeric(c) || isSafeMark {
			s.WriteByte(c)
		} else {
			s.WriteByte('%')
			s.WriteByte(hex[c>>4])
			s.WriteByte(hex[c&15])
		}
	}
	return s.String()
}
