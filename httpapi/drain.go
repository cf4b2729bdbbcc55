package httpapi

import (
	"context"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

// A load balancer that takes a node out of service only stops sending it new connections. The node
// itself must therefore make its clients reconnect, without leaving the outcome of a write unknown.

const (
	// readinessInterval is how often the server checks whether the node is ready.
	readinessInterval = 250 * time.Millisecond

	// unreadyDrainTime is how long a node drains its connections after it has become unready. Until a
	// load balancer has noticed, a client that reconnects may return to the same node. The default probes
	// of Kubernetes need 30 s for that.
	unreadyDrainTime = time.Minute

	// sweepInterval is how often a draining node ends its watches and idle connections. Closing a
	// connection races with its next request, so the first sweep waits too: by then, each busy connection
	// has ended safely, with "Connection: close" in a response.
	sweepInterval = time.Second
)

// Drain prepares for Shutdown: /readyz fails, pipelines and watches end, and every response has
// "Connection: close", so that clients disconnect between two requests. Idle connections stay open until
// Shutdown, because the node can still serve one more request on each.
func (s *Server) Drain() {
	s.env.Drain.Stopping.Store(true)
	s.pipelines.GoAway()
}

// drainLoop moves clients away while the node is stopping or not ready, until ctx ends.
func (s *Server) drainLoop(ctx context.Context) {
	state := &s.env.Drain
	var lastReady, nextSweep time.Time
	for pacing.Sleep(ctx, readinessInterval) == nil {
		ready, _ := s.config.Node.Ready()
		stopping := state.Stopping.Load()
		now := time.Now()
		if ready {
			lastReady = now
		} else {
			s.pipelines.EndConnections()
		}
		recentlyReady := !ready && now.Sub(lastReady) < unreadyDrainTime
		state.Unready.Store(!ready)
		state.RecentlyReady.Store(recentlyReady)

		switch {
		case !stopping && !recentlyReady:
			nextSweep = time.Time{}
			s.http.SetKeepAlivesEnabled(true)
		case nextSweep.IsZero():
			nextSweep = now.Add(sweepInterval)
		case !now.Before(nextSweep):
			nextSweep = now.Add(sweepInterval)
			state.EndWatches()
			if !stopping {
				s.http.SetKeepAlivesEnabled(false) // closes the idle connections
			}
		}
	}
}
