package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/pipeline"
)

// A pipeline is an optimization, and an ordinary request can always take the place of a pipelined
// call. So no call waits for a pipeline: it is opened in the background, and whatever it cannot carry
// at the moment is sent as an ordinary request.

const (
	// callsBeforePipeline is how many ordinary requests a node must have answered before the client
	// opens a pipeline to it. A short program would gain nothing from one.
	callsBeforePipeline = 8

	// upgradeTimeout limits one attempt to open a pipeline.
	upgradeTimeout = 5 * time.Second

	// After a response of more than largeResponse bytes, the next readsAfterLarge reads are ordinary
	// requests. If large values are common, they then have connections of their own, and do not fill
	// the socket buffers ahead of small calls.
	largeResponse   = 4 * pipeline.PartBytes
	readsAfterLarge = 16
)

// upgradeBackoff sets the delays after failed attempts to open a pipeline. Behind an HTTP proxy,
// they usually all fail.
var upgradeBackoff = pacing.Backoff{Initial: time.Second, Max: 10 * time.Minute}

// nodePipeline is the state of the pipeline to one node. It is safe for concurrent use.
type nodePipeline struct {
	conn          atomic.Pointer[pipeline.Conn] // may be nil or retired; changes only under mu
	ordinaryReads atomic.Int64                  // if positive, the number of reads that still avoid the pipeline

	mu            sync.Mutex         // guards the fields below
	answered      int                // ordinary requests since the last attempt to open a pipeline
	cancelUpgrade context.CancelFunc // nil unless an attempt is in progress
	failures      int                // of consecutive attempts
	notBefore     time.Time          // of the next attempt
}

// suitsPipeline reports whether a request is a transaction, or is for one key and is neither a long
// poll nor a stream.
func (r *Request) suitsPipeline() bool {
	if r.txn != nil {
		return true
	}
	rest, isKV := strings.CutPrefix(r.Path, keysPath)
	_, key, _ := strings.Cut(rest, "/")
	if !isKV || key == "" || r.Each != nil || r.Query.Has("wait") {
		return false
	}
	// net/http would escape a question mark in the path.
	return r.Method != http.MethodHead && !strings.Contains(r.Path, "?")
}

// pipelineFor returns the pipeline on which to send a request to a node, or nil if there is none.
func (c *Client) pipelineFor(node int, r *Request) *pipeline.Conn {
	if c.pipelines == nil || !r.suitsPipeline() {
		return nil
	}
	p := &c.pipelines[node]
	if r.isReadOnly() && p.ordinaryReads.Add(-1) >= 0 {
		return nil
	}
	if conn := p.conn.Load(); conn != nil && !conn.IsRetired() {
		return conn
	}
	if ctx := p.tryBeginUpgrade(); ctx != nil {
		go func() { p.endUpgrade(ctx, c.upgrade(ctx, node)) }()
	}
	return nil
}

// tryBeginUpgrade returns the context for an attempt to open a pipeline, or nil if none is due.
func (p *nodePipeline) tryBeginUpgrade() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.answered < callsBeforePipeline || p.cancelUpgrade != nil || time.Now().Before(p.notBefore) {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), upgradeTimeout)
	p.cancelUpgrade = cancel
	return ctx
}

// endUpgrade records the result of an attempt: a new pipeline, or nil.
func (p *nodePipeline) endUpgrade(ctx context.Context, conn *pipeline.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case conn == nil && errors.Is(ctx.Err(), context.Canceled): // it says nothing about the node
	case conn == nil:
		p.failures++
		p.notBefore = time.Now().Add(upgradeBackoff.Delay(p.failures, 0))
	case ctx.Err() != nil: // the client was closed, or the upgrade timed out
		conn.Retire()
	default:
		p.failures = 0
		p.conn.Store(conn)
	}
	p.answered = 0
	p.cancelUpgrade()
	p.cancelUpgrade = nil
}

// upgrade opens a pipeline to a node. It returns nil if that fails. The reason does not matter,
// because ordinary requests report what is wrong with the node.
func (c *Client) upgrade(ctx context.Context, node int) *pipeline.Conn {
	stream, err := c.connect(ctx, c.nodes[node])
	if err != nil {
		return nil
	}
	stop := context.AfterFunc(ctx, func() { _ = stream.Close() })
	defer stop()

	request := c.httpRequest(ctx, node, Request{Method: http.MethodGet, Path: pipeline.Path})
	if err := pipeline.Handshake(stream, request); err != nil {
		_ = stream.Close() // it is abandoned
		return nil
	}
	// When a node stops, it also closes the idle connections. A write on one of those would have an
	// unknown outcome, whereas a refused dial certainly applies nothing.
	conn, err := pipeline.NewConn(stream, c.http.CloseIdleConnections)
	if err != nil {
		return nil
	}
	return conn
}

// connect opens a connection like those of ordinary requests. net/http would hand one over only after the
// status 101. With TLS, the first write performs the handshake.
func (c *Client) connect(ctx context.Context, node *url.URL) (net.Conn, error) {
	port := "80"
	if node.Scheme == "https" {
		port = "443"
	}
	conn, err := c.transport.DialContext(ctx, "tcp", net.JoinHostPort(node.Hostname(), cmp.Or(node.Port(), port)))
	if err != nil || node.Scheme != "https" {
		return conn, err
	}

	config := cmp.Or(c.transport.TLSClientConfig.Clone(), &tls.Config{})
	config.ServerName = cmp.Or(config.ServerName, node.Hostname())
	return tls.Client(conn, config), nil
}

// recordResponse notes what a finished attempt says about the use of a pipeline.
func (c *Client) recordResponse(a *attempt, r *Request) {
	if c.pipelines == nil || !r.suitsPipeline() {
		return
	}
	p := &c.pipelines[a.node]
	if len(a.body) > largeResponse {
		p.ordinaryReads.Store(readsAfterLarge)
	}
	wasServed := a.err == nil || !a.err.isNodeSpecific()
	if a.pipeline != nil || !wasServed || a.closesConnection() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answered++
}

// close retires the pipeline, and ends an attempt to open one.
func (p *nodePipeline) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answered = 0
	if p.cancelUpgrade != nil {
		p.cancelUpgrade()
	}
	if conn := p.conn.Swap(nil); conn != nil {
		conn.Retire()
	}
}

// startPipelined starts an attempt as a pipelined call, if that is possible. It needs no goroutine:
// the pipeline sends the attempt to f.finished, and finishPipelined must follow.
func (f *failover) startPipelined(ctx context.Context, a *attempt) bool {
	r := &f.request
	conn := f.client.pipelineFor(a.node, r)
	if conn == nil || ctx.Err() != nil {
		return false
	}
	a.call = pipeline.Call{
		Method:   r.Method,
		Target:   r.Path,
		Header:   r.Header,
		Body:     r.Body,
		Progress: &a.receiving,
		Done:     func() { f.finished <- a },
	}
	if query := f.client.encodeQuery(ctx, a.node, r); query != "" {
		a.call.Target += "?" + query
	}
	if !conn.Start(&a.call) {
		return false
	}
	a.pipeline = conn
	a.connected.Store(true)
	return true
}

// finishPipelined sets the result of an attempt from its pipelined call, which has ended.
func (f *failover) finishPipelined(a *attempt) {
	call := &a.call
	from := f.client.names[a.node]
	switch {
	case errors.Is(call.Err, pipeline.ErrNotServed):
		a.err = noResponseError(from, f.request, CodeUnreachable, call.Err)
	case call.Err != nil:
		a.err = noResponseError(from, f.request, CodeNoAnswer, call.Err)
	case call.Status >= http.StatusMultipleChoices:
		resp := &http.Response{StatusCode: call.Status, Header: call.ResponseHeader()}
		f.client.clocks[a.node].observe(resp.Header, time.Now().Add(-f.client.timeLimit()))
		a.err = errorFromResponse(from, f.request, resp, call.ResponseBody)
	default:
		a.body = call.ResponseBody
	}
}

// needsOrdinaryRequest reports whether an attempt's pipelined call has failed in a way that says
// nothing about the node, and can be repeated there. net/http does the same for a read on a reused
// connection.
func (a *attempt) needsOrdinaryRequest(r *Request) bool {
	err := a.call.Err
	if a.pipeline == nil || err == nil {
		return false
	}
	return errors.Is(err, pipeline.ErrNotServed) || r.isReadOnly() && errors.Is(err, pipeline.ErrBroken)
}
