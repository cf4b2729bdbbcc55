package client

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pipeline"
)

// maxHedgeDelay is the longest time that the client waits for one node before it tries the next.
const maxHedgeDelay = 2 * time.Second

// minReconnectInterval keeps a client from adding a flood of TLS handshakes to an outage.
const minReconnectInterval = time.Second

// hedgeDelay returns how long to wait for one node: a third of the request's timeout.
func (c *Client) hedgeDelay(ctx context.Context, r Request) time.Duration {
	delay := maxHedgeDelay
	if c.timeout > 0 {
		delay = min(delay, c.timeout/3)
	}
	if deadline, ok := ctx.Deadline(); ok {
		delay = min(delay, time.Until(deadline)/3)
	}
	return max(delay, time.Millisecond) + r.longPollWait()
}

// attempt is a request to one node.
type attempt struct {
	node  int       // index in Client.nodes
	heard time.Time // when it started, or checkSilence last saw a part of its response
	late  bool      // it has made the client leave the node as unresponsive
	done  bool      // failover has taken it from the channel finished

	// An attempt is a call on a pipeline, or else an ordinary request in a goroutine of its own.
	pipeline      *pipeline.Conn // nil for an ordinary request
	call          pipeline.Call
	cancelRequest context.CancelFunc

	// These are set while the attempt runs.
	connected atomic.Bool // the node may have received the request
	receiving atomic.Bool // more of the response has arrived since the last check

	// These are valid once the attempt has finished.
	response *http.Response // of a successful ordinary request; a stream's body is still open
	body     []byte         // of a success that is not a stream
	err      *Error
}

// cancel ends the attempt, unless it has ended, and releases its resources. A pipelined call fails
// with cause.
func (a *attempt) cancel(cause error) {
	if a.pipeline != nil {
		a.pipeline.Cancel(&a.call, cause)
		return
	}
	a.cancelRequest()
}

// failover sends one request to each node at most once, until it has a definite response. Requests
// that are safe to retry are hedged ("The Tail at Scale", Dean and Barroso, 2013): the attempt on
// the next node starts while the slow one keeps running.
type failover struct {
	client  *Client
	request Request
	order   []int // of the nodes

	attempts   []*attempt    // in the order in which they started
	finished   chan *attempt // has room for all attempts
	hedgeTimer *time.Timer   // fires after the hedge delay, and for checkSilence
	running    int
	failures   []*Error // of the attempts that have finished
}

// newFailover returns a failover that has not started. It reuses an earlier one, because a channel and a
// timer are a large part of what a pipelined call would allocate.
func (c *Client) newFailover(r Request, order []int) *failover {
	f, ok := c.failovers.Get().(*failover)
	if !ok {
		f = &failover{finished: make(chan *attempt, len(c.nodes)), hedgeTimer: time.NewTimer(maxHedgeDelay)}
	}
	f.client = c
	f.request = r
	f.order = order
	return f
}

// release offers a failover for reuse.
func (f *failover) release() {
	if f.running > 0 { // after a panic; the attempts still use it
		return
	}
	pool := f.client.failovers
	clear(f.attempts)
	*f = failover{attempts: f.attempts[:0], finished: f.finished, hedgeTimer: f.hedgeTimer}
	pool.Put(f)
}

// send returns the attempt that succeeded, which the caller must cancel when it has read the
// response. All other attempts have ended when it returns.
//
// ctx is the caller's context, with or without the client's time limit. callerDone is the Done channel
// of the caller's own context. Unlike ctx.Done, it starts no timer.
func (c *Client) send(ctx context.Context, callerDone <-chan struct{}, r Request) (*attempt, error) {
	if err := checkPath(r.Path); err != nil {
		return nil, err
	}
	order, err := c.nodeOrder(ctx)
	if err != nil {
		return nil, err
	}
	r.Header = addTraceparent(ctx, r.Header)
	f := c.newFailover(r, order)
	defer f.release()
	if r.slot != nil {
		r.slot.sent = time.Now()
		r.slot.bodySize = len(r.Body)
	}
	hadTime := ctx.Err() == nil
	decisive := f.run(ctx, callerDone)
	decisive = f.cancelOthers(decisive)
	if hadTime {
		for _, a := range f.attempts {
			c.probeIfAbandoned(a)
		}
	}
	if decisive != nil && decisive.err == nil {
		return decisive, nil
	}
	return nil, f.overallError(decisive)
}

// run returns the first attempt with a definite answer, or nil if there is none.
func (f *failover) run(ctx context.Context, callerDone <-chan struct{}) *attempt {
	delay := f.client.hedgeDelay(ctx, f.request)
	latest := f.startNext(ctx)
	hedgeAt := latest.heard.Add(delay)
	f.hedgeTimer.Reset(min(delay, silenceCheckInterval))
	defer f.hedgeTimer.Stop()

	canceled := false
	for isFirstWait := true; f.running > 0; isFirstWait = false {
		var ended <-chan struct{}
		switch {
		case isFirstWait:
			// The hedge delay is shorter than the time limit, so most requests need no timer for that.
			ended = callerDone
		case !canceled:
			ended = ctx.Done()
		}

		select {
		case <-ended:
			<-ctx.Done() // it may end a moment after the caller's context, and has no cause before
			canceled = true
			for _, a := range f.attempts {
				a.cancel(context.Cause(ctx))
			}

		case a := <-f.finished:
			if a.needsOrdinaryRequest(&f.request) {
				f.startOrdinary(ctx, a)
				continue
			}
			f.recordAttempt(a)
			f.client.recordResponse(a, &f.request)
			f.updateNodeOrder(ctx, a)
			if a.err == nil || !a.err.canRetryOnOtherNode(f.request) {
				return a
			}
			if a != latest || !f.hasNext(ctx) {
				continue
			}
			latest = f.startNext(ctx)

		case <-f.hedgeTimer.C:
			if f.checkSilence() {
				break // a large response on a slow network is not silence
			}
			if left := time.Until(hedgeAt); left > 0 {
				f.hedgeTimer.Reset(min(left, silenceCheckInterval))
				continue
			}
			switch {
			case !f.hasNext(ctx):
				if f.shouldRestart() {
					return nil
				}
			case f.request.isIdempotent():
				latest = f.startNext(ctx)
			case !latest.connected.Load():
				// Nothing was sent yet. The next node starts when the attempt has confirmed that.
				latest.cancel(context.Canceled)
			}
		}
		hedgeAt = time.Now().Add(delay)
		f.hedgeTimer.Reset(min(delay, silenceCheckInterval))
	}
	return nil
}

func (f *failover) hasNext(ctx context.Context) bool {
	return len(f.attempts) < len(f.order) && ctx.Err() == nil && !f.request.isTooOldToResend()
}

func (f *failover) startNext(ctx context.Context) *attempt {
	a := &attempt{node: f.order[len(f.attempts)], heard: time.Now()}
	f.attempts = append(f.attempts, a)
	f.running++
	if !f.startPipelined(ctx, a) {
		f.startOrdinary(ctx, a)
	}
	return a
}

// startOrdinary starts an attempt as an ordinary request, possibly in place of its pipelined call.
func (f *failover) startOrdinary(ctx context.Context, a *attempt) {
	ctx, cancel := context.WithCancel(ctx)
	a.cancelRequest = cancel
	a.pipeline = nil
	a.connected.Store(false)
	go func() {
		a.err = f.client.roundTrip(ctx, a, f.request)
		f.finished <- a
	}()
}

func (f *failover) recordAttempt(a *attempt) {
	f.running--
	a.done = true
	if a.pipeline != nil {
		f.finishPipelined(a)
	}
	if a.err != nil {
		a.cancel(context.Canceled)
		f.failures = append(f.failures, a.err)
	}
}

// updateNodeOrder updates the node order from the result of a finished attempt.
func (f *failover) updateNodeOrder(ctx context.Context, a *attempt) {
	rotation := f.client.rotation
	if a.err != nil && a.err.Status == 0 {
		wasAbandoned := ctx.Err() != nil || errors.Is(a.err, context.Canceled)
		if !wasAbandoned {
			f.client.leaveUnresponsive(a)
		}
		return
	}
	if !a.late {
		rotation.markResponsive(a.node)
	}
	if a.err != nil && isCallersTimeout(ctx, &a.err.Problem) && rotation.excusesTimeout(a.node) {
		return
	}
	isOpenStream := a.err == nil && f.request.Each != nil // a watch always closes its connection
	isDraining := a.closesConnection() && !isOpenStream
	if isDraining || a.err != nil && a.err.isNodeSpecific() {
		rotation.demote(a.node)
	}
	if a.err != nil && (a.err.Code == api.CodeQuorumUnavailable || a.err.Code == api.CodeQuorumTimeout) {
		f.client.reconnect()
	}
}

// reconnect is how a client with a single address leaves a failing node. That address is usually a load
// balancer, which may choose another node only for a new connection. Requests in progress continue.
func (c *Client) reconnect() {
	for _, name := range c.names {
		if name != c.names[0] {
			return
		}
	}
	now := time.Now()
	last := c.lastReconnect.Load()
	if last != nil && now.Sub(*last) < minReconnectInterval {
		return
	}
	if c.lastReconnect.CompareAndSwap(last, &now) {
		c.closeConnections()
	}
}

// shouldRestart reports whether a write with an idempotency key is waiting for one silent node,
// while the others have refused it. They typically do so during a change of leader, so retrying
// there is better than giving the rest of the deadline to the silent node.
func (f *failover) shouldRestart() bool {
	return f.request.hasIdempotencyKey() && f.running == 1 && f.errorResponse() != nil
}

// cancelOthers ends all attempts but the decisive one, which may be nil. It waits for them, because
// only they know whether they sent anything. If one succeeded meanwhile, that replaces a failure.
func (f *failover) cancelOthers(decisive *attempt) *attempt {
	for _, a := range f.attempts {
		if a != decisive {
			a.cancel(context.Canceled)
		}
	}
	for f.running > 0 {
		a := <-f.finished
		f.recordAttempt(a)
		switch {
		case a.err != nil:
		case f.request.Each != nil:
			_ = a.response.Body.Close() // a canceled stream cannot be read
		case decisive == nil || decisive.err != nil:
			decisive = a
		}
	}
	return decisive
}

// overallError returns the error of the request as a whole.
func (f *failover) overallError(decisive *attempt) error {
	reported := f.failures
	if decisive != nil {
		reported = []*Error{decisive.err}
	} else if refusal := f.errorResponse(); refusal != nil {
		reported = []*Error{refusal} // a response is more informative than a connection error
	}

	errs := make([]error, len(reported))
	for i, e := range reported {
		if f.otherAttemptMayApply(e) {
			e.markUncertain(f.request)
		}
		errs[i] = e
	}
	if len(errs) == 1 {
		return errs[0]
	}
	return errors.Join(errs...)
}

// errorResponse returns the last failure that is a node's answer, or nil. It prefers the answer of an
// overloaded node, which can serve the request later even if the others cannot.
func (f *failover) errorResponse() *Error {
	var last *Error
	for _, e := range f.failures {
		if e.Code == api.CodeOverloaded {
			return e
		}
		if e.Status != 0 {
			last = e
		}
	}
	return last
}

// otherAttemptMayApply reports whether an attempt besides the one that failed with e may be applied.
func (f *failover) otherAttemptMayApply(e *Error) bool {
	if f.request.isReadOnly() {
		return false
	}
	for _, other := range f.failures {
		if other != e && other.Outcome == api.Unknown {
			return true
		}
	}
	return false
}

// closesConnection reports whether the node answered with "Connection: close", as it does while it
// drains.
func (a *attempt) closesConnection() bool {
	if a.err != nil {
		return a.err.closesConnection
	}
	return a.response != nil && a.response.Close
}

// isNodeSpecific reports whether another node might not have failed like this.
func (e *Error) isNodeSpecific() bool {
	if e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden {
		return true // a partitioned node has not heard of new passwords and grants
	}
	return e.isNodeFailure()
}

// isNodeFailure reports whether the node did not answer, or answered with a 5xx status.
func (e *Error) isNodeFailure() bool {
	return e.Status == 0 || e.Status >= http.StatusInternalServerError
}

// canRetryOnOtherNode reports whether another node may try the request without applying it twice.
func (e *Error) canRetryOnOtherNode(r Request) bool {
	if !e.isNodeFailure() {
		return false
	}
	return r.isIdempotent() || e.Outcome == api.NotApplied
}
