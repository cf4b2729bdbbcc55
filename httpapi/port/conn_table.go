package port

import (
	"container/list"
	"math"
	"net"
	"sync"
)

// connOwner is whom a connection is attributed to: a user or, until one has authenticated, the remote
// host.
type connOwner struct {
	name          string
	authenticated bool
}

// anonymousOwner returns the client of a connection on which nobody has authenticated yet.
func anonymousOwner(conn net.Conn) connOwner {
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String()) // addresses without a port share ""
	return connOwner{name: host}
}

// connTable groups the open connections by client, to choose which one to evict at the connection
// limit. It is safe for concurrent use.
type connTable struct {
	limit int

	mu              sync.Mutex               // guards the fields below, Conn.client and Conn.element
	byClient        map[connOwner]*list.List // of *Conn, oldest first; no list is empty
	total           int                      // connections in byClient
	unauthenticated int                      // those of them that have no user
}

// addOrEvict registers a new connection. At the limit, it removes and returns another one, which
// the caller must abort.
func (t *connTable) addOrEvict(conn *Conn) (evicted *Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.total >= t.limit {
		evicted = t.chooseVictim()
		t.unlink(evicted)
	}
	t.link(conn, anonymousOwner(conn))
	return evicted
}

// chooseVictim returns a connection of the client that has the most. Unauthenticated connections are
// evicted first, but may keep an eighth of the limit: every new connection needs time to authenticate,
// and health probes never do.
func (t *connTable) chooseVictim() *Conn {
	evictAuthenticated := t.unauthenticated <= t.limit/8
	var largest *list.List
	for client, conns := range t.byClient {
		if client.authenticated != evictAuthenticated {
			continue
		}
		if largest == nil || conns.Len() > largest.Len() {
			largest = conns
		}
	}

	// Prefer an idle connection, but only among authenticated ones. An unauthenticated connection that
	// looks idle may be a probe whose request is about to arrive.
	if evictAuthenticated {
		return leastBusy(largest)
	}
	return largest.Front().Value.(*Conn)
}

// leastBusy returns the oldest of the connections with the lowest eviction cost.
func leastBusy(conns *list.List) *Conn {
	var best *Conn
	lowest := int64(math.MaxInt64)
	for element := conns.Front(); element != nil && lowest > 0; element = element.Next() {
		conn := element.Value.(*Conn)
		if cost := conn.evictionCost(); cost < lowest {
			best = conn
			lowest = cost
		}
	}
	return best
}

// reassign attributes a connection to another client, unless it has been evicted or closed.
func (t *connTable) reassign(conn *Conn, to connOwner) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if conn.element != nil {
		t.unlink(conn)
		t.link(conn, to)
	}
}

// remove unregisters a connection, unless it has been evicted.
func (t *connTable) remove(conn *Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if conn.element != nil {
		t.unlink(conn)
	}
}

func (t *connTable) link(conn *Conn, to connOwner) {
	if t.byClient[to] == nil {
		t.byClient[to] = list.New()
	}
	conn.client = to
	conn.element = t.byClient[to].PushBack(conn)

	t.total++
	if !to.authenticated {
		t.unauthenticated++
	}
}

func (t *connTable) unlink(conn *Conn) {
	conns := t.byClient[conn.client]
	conns.Remove(conn.element)
	conn.element = nil
	if conns.Len() == 0 {
		delete(t.byClient, conn.client)
	}

	t.total--
	if !conn.client.authenticated {
		t.unauthenticated--
	}
}
