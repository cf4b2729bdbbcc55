package peer

import (
	"maps"
	"time"

	"github.com/rondodb/rondo/ring"
)

// forgetAfter is for how many slow sweeps a peer without an address or a connection is remembered.
const forgetAfter = 600

// wakeSweeper switches the sweeper to its fast interval. The first call starts it.
func (c *Client) wakeSweeper() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed.Load() {
		return
	}
	c.sweepingFast.Store(true)
	if !c.sweeperStarted {
		c.sweeperStarted = true
		c.running.Go(c.sweepLoop)
		return
	}
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// sweepLoop is the client's only timer. It expires calls, pings idle connections, follows address
// changes, and forgets peers that are gone. It runs at the fast interval while calls are pending.
func (c *Client) sweepLoop() {
	timer := time.NewTimer(fastSweepInterval)
	defer timer.Stop()
	var failed []failedCall
	lastSlowSweep := c.now()
	unusedFor := map[ring.NodeID]int{} // by peer: slow sweeps without an address or a connection
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.wake:
			timer.Reset(fastSweepInterval)
			continue
		case <-timer.C:
		}

		now := c.now()
		slow := now-lastSlowSweep >= int64(slowSweepInterval)
		if slow {
			lastSlowSweep = now
		}
		c.sweepingFast.Store(false) // calls that start from here on wake the sweeper again
		anyActive := false
		for _, l := range *c.links.Load() {
			var active bool
			active, failed = l.tick(now, failed)
			anyActive = anyActive || active
			if slow {
				c.maintainLink(l, unusedFor)
			}
		}

		// Run the callbacks without holding any lock.
		for i, e := range failed {
			e.call.fail(e.err)
			failed[i] = failedCall{}
		}
		failed = failed[:0]

		if anyActive || c.sweepingFast.Load() {
			c.sweepingFast.Store(true)
			timer.Reset(fastSweepInterval)
		} else {
			timer.Reset(slowSweepInterval)
		}
	}
}

// tick is clientConn.tick for all connections of a peer. It also retires a replaced connection.
func (l *link) tick(now int64, failed []failedCall) (active bool, _ []failedCall) {
	old := l.old.Load()
	for _, c := range [...]*clientConn{l.conn.Load(), old} {
		if c == nil {
			continue
		}
		var ordinaryActive, largeActive bool
		ordinaryActive, failed = c.tick(now, failed)
		if large := c.large.Load(); large != nil {
			largeActive, failed = large.tick(now, failed)
		}
		active = active || ordinaryActive || largeActive
	}
	if old != nil {
		old.closeWhenDrained(now)
	}
	return active, failed
}

// replaceIfStale replaces a connection that is no longer Identity.Current. If that takes too long,
// it closes it.
func (l *link) replaceIfStale(c *clientConn, now int64) {
	identity := l.client.config.Identity
	if identity == nil || !c.ready.Load() || identity.Current(c.nc) {
		c.staleSince = 0
		return
	}
	if c.staleSince == 0 {
		c.staleSince = now
	}
	if now-c.staleSince > int64(replaceGracePeriod) {
		c.close(errReplaced)
		return
	}
	l.dialReplacement(c, now)
}

// maintainLink closes a connection whose peer has a new address, replaces one with outdated
// credentials, and eventually forgets a peer that has neither an address nor a connection.
func (c *Client) maintainLink(l *link, unusedFor map[ring.NodeID]int) {
	addr, known := c.config.Addr(l.id)
	conn := l.conn.Load()
	if known && conn != nil && conn.addr != addr {
		conn.close(errAddressChanged)
	} else if conn != nil {
		l.replaceIfStale(conn, c.now())
	}
	if known || conn != nil {
		delete(unusedFor, l.id)
		return
	}

	unusedFor[l.id]++
	if unusedFor[l.id] >= forgetAfter {
		delete(unusedFor, l.id)
		c.forgetLink(l)
	}
}

// forgetLink removes a link from the client, unless it has just started dialing.
func (c *Client) forgetLink(l *link) {
	l.mu.Lock()
	if l.conn.Load() != nil {
		l.mu.Unlock()
		return
	}
	l.forgotten = true
	l.mu.Unlock()

	c.mu.Lock()
	defer c.mu.Unlock()
	links := maps.Clone(*c.links.Load())
	delete(links, l.id)
	c.forgottenRequests += l.framesOut.Load()
	c.links.Store(&links)
}
