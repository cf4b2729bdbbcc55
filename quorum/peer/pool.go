package peer

import (
	"sync"
	"sync/atomic"
)

// Queues of a server. Jobs that wait for different things use different ones.
const (
	queueReads  = iota // of tables, from the disk
	queueWrites        // to the journal
	queueNodes         // for other nodes to answer
	queueData          // repairs, stand-ins, batches and promises: several reads or writes each
	queueRing          // agreement on the ring and on bucket settings
	queues
)

func queueOf(op Op) int {
	switch op {
	case OpRead:
		return queueReads
	case OpWrite:
		return queueWrites
	case OpCoordinate, OpBundle, OpList:
		return queueNodes
	case OpExchange, OpStandin, OpBatch, OpReads, OpPrepare:
		return queueData
	}
	return queueRing
}

// pool runs jobs on a bounded number of goroutines that live until it is closed. They are started
// as needed, and keep their grown stacks from job to job.
type pool struct {
	jobs    chan *job
	limit   int32
	started atomic.Int32
	idle    atomic.Int32
	running sync.WaitGroup
}

func newPool(workers, queue int) *pool {
	return &pool{jobs: make(chan *job, queue), limit: int32(workers)}
}

// submit queues a job, and reports whether there was room. It must not be called after close.
func (p *pool) submit(j *job) bool {
	select {
	case p.jobs <- j:
	default:
		return false
	}
	if p.idle.Load() < int32(len(p.jobs)) {
		if n := p.started.Add(1); n <= p.limit {
			p.running.Go(p.work)
		} else {
			p.started.Add(-1)
		}
	}
	return true
}

func (p *pool) work() {
	for {
		p.idle.Add(1)
		j, ok := <-p.jobs
		p.idle.Add(-1)
		if !ok {
			return
		}
		j.run()
	}
}

// close waits until every queued job has run.
func (p *pool) close() {
	close(p.jobs)
	p.running.Wait()
}
