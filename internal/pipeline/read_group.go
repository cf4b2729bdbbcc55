package pipeline

import (
	"net/http"
	"sync"
	"time"
)

const (
	// maxGroupSize limits a readGroup, so that one busy connection can use several processors.
	maxGroupSize = 16

	// maxGroupTime is how long the calls of a readGroup may wait for each other.
	maxGroupTime = 2 * time.Millisecond
)

// readGroup is reads that have arrived together, and take turns on one goroutine. Typically, each sends
// a request to another node and yields. The first one then waits for its reply, and the others find
// theirs without waiting. All responses are sent with one system call.
//
// With a goroutine for each read, the node would wake more threads, start more timers, and make more
// system calls.
//
// A handler may block at any point. After maxGroupTime, the group is dissolved: finished responses are
// sent, and each remaining call gets its own goroutine.
type readGroup struct {
	out *outbox

	mu      sync.Mutex    // guards the fields below
	waiting []*serverCall // for their next turn
}

// serveReads serves calls of one connection as a readGroup. It takes ownership of the slice, which must
// not be empty.
func serveReads(calls []*serverCall) {
	if len(calls) == 1 {
		calls[0].runAlone()
		return
	}
	g := &readGroup{out: calls[0].conn.out, waiting: calls}
	timeout := time.AfterFunc(maxGroupTime, g.dissolve)
	defer timeout.Stop()

	for call := g.next(); call != nil; call = g.next() {
		switch call.advance() {
		case callYielded:
			g.requeue(call)
		case callDetached:
			go call.runAlone()
		}
	}
	g.out.flush()
}

// next returns the call whose turn it is, or nil if none is left.
func (g *readGroup) next() *serverCall {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) == 0 {
		return nil
	}
	call := g.waiting[0]
	g.waiting = g.waiting[1:]
	return call
}

func (g *readGroup) requeue(call *serverCall) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting = append(g.waiting, call)
}

// dissolve sends the finished responses, and gives each waiting call its own goroutine. The running call
// keeps the group's.
func (g *readGroup) dissolve() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, call := range g.waiting {
		go call.runAlone()
	}
	g.waiting = nil
	g.out.flush()
}

// Scheduler lets a handler cooperate with the calls that share its goroutine. Its use is optional, and
// affects only performance. Only the handler's own goroutine may use it, until the handler returns.
type Scheduler struct {
	pause func(callState) bool
}

// SchedulerOf returns the scheduler of a pipelined call, or nil if w belongs to an ordinary request.
func SchedulerOf(w http.ResponseWriter) *Scheduler {
	if call, isCall := w.(*responseWriter); isCall {
		return &call.scheduler
	}
	return nil
}

// Yield gives each of the other calls a turn. Call it before a short wait that they are likely to share.
func (s *Scheduler) Yield() { s.pause(callYielded) }

// Detach moves the call to a goroutine of its own. Call it before a wait that the others do not share.
func (s *Scheduler) Detach() { s.pause(callDetached) }
