package pipeline

import (
	"iter"
	"net/http"
	"sync"
)

// maxIdleWorkers limits the workers that outlast a burst of calls. Each keeps a stack, and a buffer of
// up to PartBytes.
const maxIdleWorkers = 128

// callState is why a worker has handed control back.
type callState uint8

const (
	callEnded    callState = iota // its last frame is in the outbox
	callYielded                   // see Scheduler.Yield
	callDetached                  // see Scheduler.Detach
)

// worker is a coroutine that runs handlers, one call after another. Switching to a coroutine bypasses
// the Go scheduler, so it wakes no other thread. Only one goroutine at a time may use a worker.
// It must not be locked to an OS thread, or the runtime ends the process.
type worker struct {
	writer responseWriter

	// resume continues with writer.call, and blocks until that ends or pauses.
	resume func() (callState, bool)
	// stop ends an idle worker.
	stop func()
}

func newWorker() *worker {
	w := &worker{writer: responseWriter{header: http.Header{}}}
	w.resume, w.stop = iter.Pull(func(pause func(callState) bool) {
		w.writer.scheduler.pause = pause
		for {
			w.writer.serve()
			if !pause(callEnded) {
				return
			}
		}
	})
	return w
}

// workerPool holds idle workers. They are reused, because growing the stack of a new one costs a good
// part of a read. The zero value is ready to use. It is safe for concurrent use.
type workerPool struct {
	mu     sync.Mutex // guards the fields below
	idle   []*worker  // the last one is the most likely to be in the processor's cache
	closed bool
}

func (p *workerPool) get() *worker {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return newWorker()
	}
	last := len(p.idle) - 1
	w := p.idle[last]
	p.idle = p.idle[:last]
	return w
}

func (p *workerPool) put(w *worker) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || len(p.idle) == maxIdleWorkers {
		w.stop()
		return
	}
	p.idle = append(p.idle, w)
}

// close ends the idle workers, and those that are put later.
func (p *workerPool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	// The caller may be locked to an OS thread. A new goroutine never is.
	var stopper sync.WaitGroup
	stopper.Go(func() {
		for _, w := range p.idle {
			w.stop()
		}
	})
	stopper.Wait()
	p.idle = nil
}

// advance starts or resumes the call's handler, and blocks until that ends or pauses. The response of
// a call that has ended waits for a flush of the outbox.
func (c *serverCall) advance() callState {
	workers := &c.conn.server.workers
	if c.worker == nil {
		c.worker = workers.get()
		c.worker.writer.call = c
	}
	state, _ := c.worker.resume() // only idle workers are stopped
	if state == callEnded {
		workers.put(c.worker)
	}
	return state
}

// runAlone serves the call, or the rest of it, and sends the response.
func (c *serverCall) runAlone() {
	for c.advance() != callEnded {
	}
	c.conn.out.flush()
}
