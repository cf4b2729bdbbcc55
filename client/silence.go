package client

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/rondodb/rondo/api"
)

// A node is judged by fixed durations, never by the time that a caller happens to have.
const (
	silenceLimit         = 2 * time.Second // without a byte of the response
	silenceCheckInterval = silenceLimit / 8
	minProbeTime         = time.Second
)

// checkSilence leaves the nodes whose attempts have reached silenceLimit. It reports whether a part of any
// response has arrived since the last call.
func (f *failover) checkSilence() (receiving bool) {
	for _, a := range f.attempts {
		switch {
		case a.done:
		case a.receiving.Swap(false):
			receiving = true
			a.heard = time.Now()
		case !a.late && time.Since(a.heard) >= silenceLimit+f.request.longPollWait():
			f.client.leaveUnresponsive(a)
			f.request.slot.writeOff() // only now, so that the next call starts at another node
		}
	}
	return receiving
}

// probeIfAbandoned finds out in the background whether the node of an attempt that ended without a verdict
// is silent. Otherwise, callers that never wait for silenceLimit would stay at a frozen node.
func (c *Client) probeIfAbandoned(a *attempt) {
	if a.late || a.err == nil || a.err.Status != 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), max(silenceLimit-time.Since(a.heard), minProbeTime))
	done := make(chan struct{})
	stop := func() {
		cancel()
		<-done
	}
	if _, isProbed := c.probes.LoadOrStore(a.node, stop); isProbed {
		cancel()
		return
	}
	go func() {
		defer close(done)
		defer cancel()
		defer c.probes.Delete(a.node)
		probe := &attempt{node: a.node}
		err := c.roundTrip(ctx, probe, Request{Method: http.MethodGet, Path: "/livez"})
		// The next request finds any other failure without delay.
		if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			c.leaveUnresponsive(probe)
		}
	}()
}

// leaveUnresponsive makes later requests avoid the node of an attempt that got no answer.
func (c *Client) leaveUnresponsive(a *attempt) {
	a.late = true
	c.rotation.demoteUnresponsive(a.node)
	c.locator.probeSoon()
	c.reconnect()
}

// isCallersTimeout reports whether an error that has just arrived says only that the caller's time is over.
// A node that has had enough time was silent first.
func isCallersTimeout(ctx context.Context, p *api.Problem) bool {
	if p.Status != http.StatusGatewayTimeout && p.Code != api.CodeContention {
		return false
	}
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) <= responseGrace
}
