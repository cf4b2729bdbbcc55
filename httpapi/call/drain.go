package call

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
)

// DrainState tells calls when their clients should reconnect, so that a load balancer can choose
// another node. The zero value keeps all clients. It is safe for concurrent use.
type DrainState struct {
	// Stopping is set, permanently, when the node prepares to shut down.
	Stopping atomic.Bool
	// Unready is set while the node is not ready.
	Unready atomic.Bool
	// RecentlyReady is set while the node is not ready, but load balancers may not have noticed yet.
	RecentlyReady atomic.Bool

	mu         sync.Mutex         // guards the fields below
	watches    context.Context    // of the watches since the last EndWatches; nil if there were none
	endWatches context.CancelFunc // cancels watches
}

// closesConnection reports whether a response with this status gets "Connection: close".
func (d *DrainState) closesConnection(status int) bool {
	if d.Stopping.Load() || d.RecentlyReady.Load() {
		return true
	}
	// Whoever connects to a node that has long been unready has chosen it, or has no better one. Such a
	// client keeps its connection for as long as the node can serve it.
	return status >= http.StatusInternalServerError && d.Unready.Load()
}

// EndWatches ends the watches and long polls that are in progress. Later ones are not affected.
func (d *DrainState) EndWatches() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.watches != nil {
		d.endWatches()
		d.watches = nil
	}
}

// DrainContext returns a context that ends at the next DrainState.EndWatches.
func (c *Call) DrainContext() context.Context {
	d := &c.env.Drain
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.watches == nil {
		d.watches, d.endWatches = context.WithCancel(context.Background())
	}
	return d.watches
}

// CloseConnection makes this response the last one on its connection.
func (r *Response) CloseConnection() { r.Header()["Connection"] = connectionClose }

// closeIfDraining calls CloseConnection if the client should move to another node.
func (r *Response) closeIfDraining() {
	if r.drain != nil && r.drain.closesConnection(r.Status) {
		r.CloseConnection()
	}
}
