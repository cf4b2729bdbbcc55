package peer

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/buffers"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// job is a request for a worker to serve. Jobs and their payload buffers are pooled.
type job struct {
	server *Server
	conn   *serverConn
	header
	deadline   int64            // nanoseconds on the server's clock
	key        ring.Key         // for OpRead and OpWrite
	readMode   message.ReadMode // for OpRead
	payload    []byte
	buffer     []byte                     // holds a payload that the handler does not keep
	memory     budget.Grant               // of Config.Memory, for the payload
	isMoved    bool                       // to queueLargeKeys
	unfinished atomic.Bool                // no response has been sent yet
	done       func(more bool, err error) // j.writeDone, bound once to avoid an allocation per write

	// group holds the writes that are served together, of which this job is the first. It is nil for a
	// single request.
	group []*job
}

// newJob returns a job for a request, without its payload.
func (s *Server) newJob(c *serverConn, f frame, deadline int64) *job {
	j := s.jobs.Get().(*job)
	j.server = s
	j.conn = c
	j.header = f.header
	j.deadline = deadline
	j.unfinished.Store(true)
	s.inFlight.Add(1)
	return j
}

// setPayload sets the job's payload, and copies it unless it is owned. retainable means that the
// handler may keep it, so that it must not be in the reusable buffer.
func (j *job) setPayload(payload []byte, owned, retainable bool) {
	switch {
	case retainable:
		j.payload = ownedCopy(payload, owned)
	case owned:
		j.buffer = payload
		j.payload = payload
	default:
		j.buffer = append(j.buffer[:0], payload...)
		j.payload = j.buffer
	}
}

// rejectIfLate finishes a job whose deadline has passed or whose server is stopping, and reports
// whether it did.
func (j *job) rejectIfLate() bool {
	c := j.conn
	s := j.server
	if s.now() > j.deadline {
		j.finish(func() {
			c.respondError(j.header, newRejectionError(codeTimeout, "deadline exceeded before the request started"), false)
		})
		return true
	}
	if s.ctx.Err() != nil {
		j.finish(func() { c.respondError(j.header, newRejectionError(codeUnreachable, textStopping), false) })
		return true
	}
	return false
}

// moveIfSlow passes a small write to queueLargeKeys if its key has a large object, and reports whether it did.
// Such writes would otherwise take all workers, and delay the others of their group.
func (j *job) moveIfSlow() bool {
	s := j.server
	isSmallWrite := j.op == OpWrite && len(j.payload) > 0 && len(j.payload) <= LargePayload // an empty one only syncs
	if !isSmallWrite || j.isMoved || !s.config.Handler.MayLoadLargeObject(j.key) {
		return false
	}
	j.isMoved = true
	j.group = nil
	if !s.pools[queueLargeKeys].trySubmit(j) {
		j.rejectAsOverloaded(false)
	}
	return true
}

// rejectAsOverloaded finishes a job for which its queue has no room.
func (j *job) rejectAsOverloaded(deferFlush bool) {
	j.finish(func() { j.conn.respondError(j.header, newRejectionError(codeOverloaded, textQueueFull), deferFlush) })
}

// run serves the request, or the group of writes, on a worker.
func (j *job) run() {
	c := j.conn
	s := j.server
	if j.group != nil {
		s.runWrites(c.from, j.group)
		return
	}
	if j.rejectIfLate() || j.moveIfSlow() {
		return
	}

	switch j.op {
	case OpRead:
		result, err := s.config.Handler.Read(c.from, j.ringVersion, j.key, j.readMode)
		j.finish(func() { c.respondRead(j.header, result, err, false) })
	case OpWrite:
		sync := j.flags&flagSync != 0
		repair := j.flags&flagRepair != 0
		s.config.Handler.Write(c.from, j.ringVersion, j.key, j.payload, sync, repair, j.done)
	default:
		parent := s.ctx
		if j.op.isLongPoll() {
			parent = s.longPollCtx
		}
		if j.op == OpReadBatch || j.op == OpList || j.memory.Held() > 0 {
			memory := j.takeMemory()
			defer memory.Release()
			parent = budget.WithGrant(parent, memory)
		}
		ctx, cancel := context.WithDeadline(parent, s.createdAt.Add(time.Duration(j.deadline)))
		response, err := s.config.Handler.Call(ctx, c.from, j.ringVersion, j.op, j.payload)
		cancel()
		j.finish(func() { c.respond(j.header, nil, response, err, false) })
	}
}

// takeMemory removes the grant from the job, because a context may outlive that.
func (j *job) takeMemory() *budget.Grant {
	memory := j.memory
	j.memory = budget.Grant{}
	if memory.Held() == 0 {
		memory = j.server.config.Memory.NewGrant("")
	}
	return &memory
}

// runWrites serves a group of writes. Each has its own deadline and response.
func (s *Server) runWrites(from ring.NodeID, group []*job) {
	writes := make([]message.Write, 0, len(group))
	for _, j := range group {
		if j.rejectIfLate() || j.moveIfSlow() {
			continue
		}
		writes = append(writes, message.Write{
			RingVersion: j.ringVersion,
			Key:         j.key,
			Object:      j.payload,
			Sync:        j.flags&flagSync != 0,
			Repair:      j.flags&flagRepair != 0,
			Done:        j.done,
		})
	}
	s.config.Handler.WriteAll(from, writes)
}

// writeDone sends the response to a write.
func (j *job) writeDone(more bool, err error) {
	head := []byte{0}
	if more {
		head[0] = 1
	}
	j.finish(func() { j.conn.respond(j.header, head, nil, err, false) })
}

// finish calls respond and returns the job to the pool. Only the first call has an effect.
func (j *job) finish(respond func()) {
	if !j.unfinished.CompareAndSwap(true, false) {
		return
	}
	s := j.server
	respond()
	j.memory.Release()
	*j = job{buffer: buffers.Recycle(j.buffer), done: j.done}
	s.jobs.Put(j)
	s.jobFinished()
}
