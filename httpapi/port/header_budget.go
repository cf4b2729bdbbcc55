package port

import (
	"container/list"
	"sync"
	"time"
)

// defaultHeaderMemory is the default of Config.HeaderMemory.
const defaultHeaderMemory = 64 << 20

// headerBudget limits the memory of all connections that have sent unusually large headers or TLS
// messages, and have not authenticated since. A charge outlasts its request, because net/http keeps
// the last request line, and crypto/tls never shrinks its buffers.
//
// When the budget is exceeded, the connections that were charged first are aborted. A legitimate
// client authenticates right after its headers, so it is rarely among those. Connections with
// ordinary requests are never charged. It is safe for concurrent use.
type headerBudget struct {
	config *Config

	mu          sync.Mutex // guards the fields below, Conn.budgetElement, Conn.overBudget, and changes of Conn.charged
	conns       list.List  // of *Conn, in the order of their first charge
	total       int64      // the sum of their charges, in bytes
	lastWarning time.Time
}

// charge raises the charge of a connection to cost bytes, and aborts connections until all charges fit.
func (b *headerBudget) charge(conn *Conn, cost int64) {
	for _, evicted := range b.raiseAndEvict(conn, cost) {
		evicted.Abort()
	}
}

func (b *headerBudget) raiseAndEvict(conn *Conn, cost int64) (evicted []*Conn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	// The failing read of an evicted connection would otherwise evict the next one, and so on.
	if conn.overBudget || cost <= conn.charged.Load() {
		return nil
	}
	if conn.budgetElement == nil {
		conn.budgetElement = b.conns.PushBack(conn)
	}
	b.total += cost - conn.charged.Swap(cost)

	for b.total > b.config.HeaderMemory {
		oldest := b.conns.Front().Value.(*Conn)
		b.unlink(oldest)
		oldest.overBudget = true
		evicted = append(evicted, oldest)
	}
	if len(evicted) > 0 && time.Since(b.lastWarning) > time.Minute {
		b.lastWarning = time.Now()
		b.config.Logger.Warn("too many unauthenticated connections with large headers or chunked bodies; closing the oldest: if the client is legitimate, let it send credentials",
			"client", evicted[0].RemoteAddr())
	}
	return evicted
}

// release removes the charge of a connection, if it has one.
func (b *headerBudget) release(conn *Conn) {
	if conn.charged.Load() == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if conn.budgetElement != nil {
		b.unlink(conn)
	}
}

func (b *headerBudget) unlink(conn *Conn) {
	b.conns.Remove(conn.budgetElement)
	conn.budgetElement = nil
	b.total -= conn.charged.Swap(0)
}
