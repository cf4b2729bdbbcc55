package peer

import (
	"sync"
	"sync/atomic"
)

// The queues of a server. Jobs that wait for different resources use different queues, so that a
// stall of one resource does not block the others.
const (
	queueReads      = iota // reads that wait for the disk
	queueWrites            // writes that wait for the journal
	queueLargeKeys         // small writes that may load a large value; fed by queueWrites, so it must close later
	queueCoordinate        // requests that wait for other nodes
	queueLocks             // locks, which may wait for other transactions
	queueFinishTxn         // decisions and releases, for which the two previous queues may be waiting
	queueData              // repairs, fallback replicas, batches and Paxos promises: several reads or writes each
	queueRing              // agreement on the ring and on bucket settings, and all other ops
	numQueues              // the number of queues
)

// queueOf returns the queue for an op.
func queueOf(op Op) int {
	switch op {
	case OpRead:
		return queueReads
	case OpWrite:
		return queueWrites
	case OpCoordinate, OpForwardedBatch, OpList:
		return queueCoordinate
	case OpLock:
		return queueLocks
	case OpFinishTxn:
		return queueFinishTxn
	case OpRepair, OpFallback, OpWriteBatch, OpReadBatch, OpPrepare:
		return queueData
	}
	return queueRing
}

// jobsPerWorker is how many jobs a worker runs before it exits. A pool thus shrinks after a burst,
// and few jobs pay for growing the stack of a new worker.
const jobsPerWorker = 64

// runner is a job of a workerPool.
type runner interface{ run() }

// workerPool runs jobs on a bounded number of goroutines. They are started as needed, and keep their
// grown stacks from job to job.
type workerPool struct {
	jobs       chan runner
	limit      int32        // the most workers
	workers    atomic.Int32 // that will take another job
	unfinished atomic.Int32 // jobs that are queued or running
	running    sync.WaitGroup
}

func newWorkerPool(workers, queue int) *workerPool {
	return &workerPool{jobs: make(chan runner, queue), limit: int32(workers)}
}

// trySubmit queues a job, and reports whether there was room. It must not be called after close.
func (p *workerPool) trySubmit(j runner) bool {
	select {
	case p.jobs <- j:
	default:
		return false
	}
	p.unfinished.Add(1)
	p.startMissingWorkers()
	return true
}

// startMissingWorkers ensures that there is a worker for every unfinished job, up to the limit.
func (p *workerPool) startMissingWorkers() {
	for {
		workers := p.workers.Load()
		if workers >= min(p.unfinished.Load(), p.limit) {
			return
		}
		if p.workers.CompareAndSwap(workers, workers+1) {
			p.running.Go(p.workerLoop)
		}
	}
}

func (p *workerPool) workerLoop() {
	for range jobsPerWorker {
		j, ok := <-p.jobs
		if !ok {
			return
		}
		j.run()
		p.unfinished.Add(-1)
	}
	p.workers.Add(-1)
	p.startMissingWorkers()
}

// close waits until every queued job has run.
func (p *workerPool) close() {
	close(p.jobs)
	p.running.Wait()
}
