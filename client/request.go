package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/deadline"
)

// Limits of calls and requests.
const (
	defaultTimeout   = 15 * time.Second // if Config.Timeout is 0
	responseGrace    = 2 * time.Second  // extra time for the node's answer after its own timeout
	minTimeout       = time.Millisecond // shortest timeout that a node accepts
	usualNodeTimeout = 5 * time.Second  // the default of a node that is not configured otherwise
	maxTimeout       = time.Minute
	maxTimeLimit     = 365 * 24 * time.Hour // keeps sums with Config.Timeout from overflowing
	maxResponseBytes = 1 << 30              // bytes of one answer, or of one line of it
)

// Request is a raw request to the HTTP API. Use it for endpoints that have no method in this
// package, such as cluster administration.
type Request struct {
	Method string     // "" = GET
	Path   string     // percent-encoded, from "/v1/…"
	Query  url.Values // nil = none
	Timed  bool       // send Config.Timeout, if the path takes the parameter timeout
	Header http.Header
	Body   []byte // nil = none
	// ReadOnly says that the request changes nothing although its method is not GET or HEAD, like a
	// batch of gets. It may then be sent to several nodes.
	ReadOnly bool
	// Each, if set, is called for each line of a streaming response. Only the context then limits
	// the duration of the request. Streams and long polls do not count toward Config.MaxInFlight.
	Each func(line []byte) error

	txn  []api.TxnOperation // the operations in Body, if the request is a transaction
	slot *slot              // nil if the request has none of limiters.requests

	// dropsRaw means that nobody gets ResponseMeta.Raw. It is only for pages and batches, whose decoded values
	// share no memory with the body.
	dropsRaw bool

	// keyIssued is when the client generated the idempotency key, or zero. It has no monotonic reading,
	// because that clock stops while the machine is suspended.
	keyIssued time.Time
}

// isTooOldToResend reports whether the request is a transaction whose idempotency key the nodes may soon
// forget. The other half of the TTL is for delays and clock skew.
func (r Request) isTooOldToResend() bool {
	return r.txn != nil && !r.keyIssued.IsZero() && time.Since(r.keyIssued) > api.TxnIdempotencyTTL/2
}

func (r Request) isReadOnly() bool { return r.ReadOnly || isRead(r.Method) }

func (r Request) hasIdempotencyKey() bool { return r.Header.Get(idempotencyKeyHeader) != "" }

// isIdempotent reports whether it does no harm if several nodes receive the request.
func (r Request) isIdempotent() bool { return r.isReadOnly() || r.hasIdempotencyKey() }

// longPollWait returns how long the request asks the node to hold back its response. Streams send their
// headers at once.
func (r Request) longPollWait() time.Duration {
	if !r.Query.Has("wait") || r.Each != nil {
		return 0
	}
	wait, err := api.ParseDuration(r.Query.Get("wait"))
	if err != nil {
		return 0
	}
	return max(wait, 0)
}

// Do sends a request and decodes the response into out, unless that is nil. Errors are of type
// *Error, except for responses that cannot be parsed.
//
// A client starts at a random node and stays there until that node fails: it is unreachable,
// responds with a 5xx status, or is silent for 2 s. Later requests then go to the next node, as they
// do after a response with "Connection: close". The failed request is retried there if that is safe:
// it is a read, has an Idempotency-Key, or was certainly not applied. If a third of its timeout is
// less than 2 s, it waits only that long. A slow node may still respond meanwhile, and the first
// definite response wins. A stream fails over only until its headers have arrived.
//
// A request that is refused as overloaded is repeated until the call's time limit, unless it is a
// stream or a long poll.
//
// A write tells the node when the client will give up, so that it cannot start much later.
func (c *Client) Do(ctx context.Context, r Request, out api.Response) (err error) {
	r.Method = cmp.Or(r.Method, http.MethodGet)
	if c.about != nil {
		query := url.Values{"node": c.about}
		maps.Copy(query, r.Query)
		r.Query = query
	}
	if r.Each != nil {
		_, err := c.streamLines(ctx, r)
		return err
	}
	if wait := r.longPollWait(); wait > 0 {
		return c.sendRound(ctx, c.timeLimit()+wait, r, out)
	}

	held := &slot{limiter: &c.limiters.requests, bytes: uploadBytes(r.Body)}
	until, err := c.admit(ctx, held.bytes)
	if err != nil {
		return err
	}
	defer func() { held.release(err) }()
	r.slot = held
	return c.retryOverloaded(ctx, until, held, func() error {
		return c.sendRound(ctx, min(time.Until(until), c.timeLimit()), r, out)
	})
}

// sendRound makes one round through the nodes within a time limit, and decodes the response like Do.
func (c *Client) sendRound(ctx context.Context, limit time.Duration, r Request, out api.Response) error {
	limited, cancel := deadline.NewContext(ctx, time.Now().Add(limit))
	defer cancel()
	a, err := c.send(limited, ctx.Done(), r)
	e, ok := errors.AsType[*Error](err)
	isClockWrong := ok && r.needsDeadline() && isDeadlineRefusal(&e.Problem)
	if isClockWrong && !r.isTooOldToResend() {
		a, err = c.withoutDeadlines().send(limited, limited.Done(), r)
	}
	if err != nil {
		return err
	}
	a.cancel(context.Canceled)
	if out == nil {
		return nil
	}
	from := c.names[a.node]
	if err := decodeResponse(a.body, out); err != nil {
		return fmt.Errorf("response from %s to %s %s: decode JSON: %w", from, r.Method, r.Path, err)
	}
	*out.Meta() = api.ResponseMeta{From: from, Raw: a.body}
	if r.dropsRaw {
		out.Meta().Raw = nil
		reuseBody(a.body)
	}

	// A partitioned node answers a batch with 200, and has its 5xx statuses in the results.
	isNodesFault := func(result api.Result) bool {
		isExcused := isCallersTimeout(limited, &result.Problem) && c.rotation.excusesTimeout(a.node)
		return isServerError(result) && !isExcused
	}
	if batch, ok := out.(*api.Results); ok && slices.ContainsFunc(batch.Results, isNodesFault) {
		c.rotation.demote(a.node)
	}
	return nil
}

// nodeTimeout returns the timeout to send, or 0 for the node's default. A node must know if the caller
// gives up sooner, or it would hand a busy key to a request that has no time left to use it.
func (c *Client) nodeTimeout(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return c.timeout
	}
	timeLeft := max(time.Until(deadline), 0).Truncate(minTimeout) + minTimeout
	if timeLeft >= cmp.Or(c.timeout, usualNodeTimeout) {
		return c.timeout
	}
	return timeLeft
}

// errSilentStream is the cause with which to cancel a stream whose node has stopped sending.
var errSilentStream = errors.New("the stream is silent")

// streamLines calls r.Each for the lines of the first node that answers. If the stream ends without an
// error, it returns the index of that node.
func (c *Client) streamLines(ctx context.Context, r Request) (node int, err error) {
	a, err := c.send(ctx, ctx.Done(), r)
	if err != nil {
		return 0, err
	}
	defer a.cancel(context.Canceled)
	defer a.response.Body.Close()

	from := c.names[a.node]
	lines := bufio.NewScanner(a.response.Body)
	lines.Buffer(nil, maxResponseBytes)
	lines.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		// What is left when the connection breaks is only a part of a line.
		return bufio.ScanLines(data, atEOF && lines.Err() == nil)
	})
	for lines.Scan() {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}
		if err := r.Each(lines.Bytes()); err != nil {
			return 0, fmt.Errorf("response from %s: %w", from, err)
		}
	}
	if err := lines.Err(); err != nil {
		if ctx.Err() == nil || errors.Is(context.Cause(ctx), errSilentStream) {
			c.rotation.demote(a.node)
		}
		return 0, noResponseError(from, r, CodeNoAnswer, fmt.Errorf("read progress: %w", err))
	}
	return a.node, nil
}

// roundTrip sends a request to the attempt's node, and stores a successful response in the attempt.
func (c *Client) roundTrip(ctx context.Context, a *attempt, r Request) *Error {
	// If a reused connection breaks, net/http takes another one. For a write without an idempotency
	// key, it does so only if nothing was sent.
	connections := 0
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) {
			if !r.isIdempotent() && r.Header.Get("X-Idempotency-Key") == "" {
				a.connected.Store(false)
			}
		},
		GotConn: func(httptrace.GotConnInfo) {
			a.connected.Store(true)
			connections++
		},
	})

	from := c.names[a.node]
	sent := time.Now()
	if c.transport == nil {
		a.connected.Store(true) // Config.Transport may not report its connections
	}
	resp, err := c.http.Do(c.httpRequest(ctx, a.node, r))
	if err != nil && a.connected.Load() {
		return noResponseError(from, r, CodeNoAnswer, err)
	}
	if err != nil {
		return noResponseError(from, r, CodeUnreachable, err)
	}
	c.clocks[a.node].observe(resp.Header, sent)
	succeeded := resp.StatusCode < 300 // nodes never redirect
	if succeeded && r.Each != nil {
		a.response = resp
		return nil
	}

	defer resp.Body.Close()
	body, err := readBody(&r, progressReader{resp.Body, &a.receiving}, resp.ContentLength)
	if err != nil {
		return noResponseError(from, r, CodeNoAnswer, fmt.Errorf("read response: %w", err))
	}
	if !succeeded {
		e := errorFromResponse(from, r, resp, body)
		if connections > 1 && r.hasIdempotencyKey() {
			e.markUncertain(r) // net/http has repeated the write
		}
		return e
	}
	a.response = resp
	a.body = body
	return nil
}

// httpRequest builds the request for one node.
func (c *Client) httpRequest(ctx context.Context, node int, r Request) *http.Request {
	escapedPath, query := protectKey(r.Path, c.encodeQuery(ctx, node, &r))
	path, _ := url.PathUnescape(escapedPath) // send has checked it
	base := c.nodes[node]
	u := *base
	// net/http sends RawPath unchanged as long as it decodes to Path.
	u.Path = base.Path + path
	u.RawPath = base.EscapedPath() + escapedPath
	u.RawQuery = query

	header := http.Header{"User-Agent": {c.userAgent}}
	if c.authorization != "" {
		header["Authorization"] = []string{c.authorization}
	}
	maps.Copy(header, r.Header)

	request := &http.Request{Method: r.Method, URL: &u, Host: u.Host, Header: header}
	if r.Body != nil {
		request.GetBody = func() (io.ReadCloser, error) {
			return io.NopCloser(bytes.NewReader(r.Body)), nil
		}
		request.Body, _ = request.GetBody()
		request.ContentLength = int64(len(r.Body))
		if len(r.Body) == 0 {
			request.Body = http.NoBody
		}
	}
	return request.WithContext(ctx)
}

// progressReader sets a flag whenever bytes arrive.
type progressReader struct {
	body     io.Reader
	progress *atomic.Bool
}

func (r progressReader) Read(b []byte) (int, error) {
	n, err := r.body.Read(b)
	if n > 0 {
		r.progress.Store(true)
	}
	return n, err
}

// noResponseError returns the error for a request without a complete answer.
func noResponseError(from string, r Request, code api.Code, err error) *Error {
	e := &Error{Err: err}
	e.From = from
	e.Code = code
	var u *url.Error
	if errors.As(err, &u) {
		e.Err = u.Err // without the method and the URL, which net/http puts first
	}
	if hint := tlsAdvice(err); hint != "" {
		e.Err = fmt.Errorf("%w: %s", e.Err, hint)
	}
	switch {
	case r.isReadOnly():
	case code == CodeUnreachable:
		e.Outcome = api.NotApplied
	default:
		e.Outcome = api.Unknown
	}
	return e
}

func isRead(method string) bool { return method == http.MethodGet || method == http.MethodHead }
