package port

import (
	"container/list"
	"net"
	"sync"
)

// owner is whom a connection is attributed to: a user or, until it has authenticated, the host that
// it comes from.
type owner struct {
	name          string
	authenticated bool
}

func hostOf(c net.Conn) owner {
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String()) // addresses without a port share ""
	return owner{name: host}
}

// owners groups the open connections by owner, to choose which one to evict at the connection
// limit. It is safe for concurrent use.
type owners struct {
	limit int

	mu              sync.Mutex           // guards what follows, and Conn.owner and Conn.element
	conns           map[owner]*list.List // of *Conn, the oldest first; no list is empty
	total           int
	unauthenticated int
}

// add registers a new connection. At the limit, it returns another one, which the caller must
// abort.
func (o *owners) add(c *Conn) (evicted *Conn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.total >= o.limit {
		evicted = o.victim()
		o.unlink(evicted)
	}
	o.link(c, hostOf(c))
	return evicted
}

// victim returns a connection of the owner that has the most. Unauthenticated connections go first,
// but may keep an eighth of the limit: every new connection needs time to authenticate, and probes
// never do.
func (o *owners) victim() *Conn {
	fromUsers := o.unauthenticated <= o.limit/8
	var largest *list.List
	for who, conns := range o.conns {
		if who.authenticated == fromUsers && (largest == nil || conns.Len() > largest.Len()) {
			largest = conns
		}
	}
	// Only a user's idle connections are preferred. An unauthenticated one that looks idle may be a
	// probe whose request is about to arrive.
	if fromUsers {
		for e := largest.Front(); e != nil; e = e.Next() {
			if c := e.Value.(*Conn); !c.served.Load() {
				return c
			}
		}
	}
	return largest.Front().Value.(*Conn)
}

// move attributes a connection to another owner, unless it was evicted or closed.
func (o *owners) move(c *Conn, to owner) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c.element != nil {
		o.unlink(c)
		o.link(c, to)
	}
}

// remove forgets a connection, unless it was evicted before.
func (o *owners) remove(c *Conn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if c.element != nil {
		o.unlink(c)
	}
}

func (o *owners) link(c *Conn, to owner) {
	if o.conns[to] == nil {
		o.conns[to] = list.New()
	}
	c.owner = to
	c.element = o.conns[to].PushBack(c)
	o.total++
	if !to.authenticated {
		o.unauthenticated++
	}
}

func (o *owners) unlink(c *Conn) {
	conns := o.conns[c.owner]
	conns.Remove(c.element)
	c.element = nil
	if conns.Len() == 0 {
		delete(o.conns, c.owner)
	}
	o.total--
	if !c.owner.authenticated {
		o.unauthenticated--
	}
}
