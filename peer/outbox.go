package peer

import (
	"net"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/internal/buffers"
)

// maxReusedBuffer is the largest send buffer, in bytes, that is reused for the next batch.
const maxReusedBuffer = 256 << 10

// writeChunkSize is how many bytes are passed to the kernel in one system call.
const writeChunkSize = 128 << 10

// maxDirectBytes is the size of the largest batch that flushDirectly writes itself. Larger ones are more
// likely to block.
const maxDirectBytes = 16 << 10

// outbox is the sending half of a connection: a buffer to which any goroutine appends under mu, and
// one writer goroutine that sends what has accumulated. While the writer is in its system call the
// next batch accumulates, so that concurrent calls share the cost. (Measured: with a few calls in flight,
// it costs a quarter more if each writes its own frame.) Only flushDirectly bypasses the writer.
type outbox struct {
	mu           sync.Mutex // guards all fields except the last three
	hasWork      sync.Cond  // on mu: the writer has something to do
	batchWritten sync.Cond  // on mu: a batch has been written, or the outbox is closed

	nc net.Conn // nil until attached

	out   []byte // the next batch
	spare []byte // an empty buffer for the batch after it

	base    uint64 // stream offset of out[0]
	written uint64 // bytes of the stream that have been written to the socket

	busy     bool // a batch is being written; its sender checks for the next one afterwards
	closed   bool
	draining bool  // close once everything is sent
	waiting  int   // goroutines in waitForRoom
	err      error // why it was closed

	bytesSent    *atomic.Uint64 // counts the bytes written; may be nil
	now          func() int64   // the clock of this end, in nanoseconds
	lastActivity atomic.Int64   // when the peer last sent or consumed bytes, on that clock
}

func (o *outbox) init(sent *atomic.Uint64, now func() int64) {
	o.hasWork.L = &o.mu
	o.batchWritten.L = &o.mu
	o.bytesSent = sent
	o.now = now
}

// attach gives the outbox its connection. What was appended before is sent once the writer runs.
func (o *outbox) attach(nc net.Conn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.nc = nc
	if o.closed {
		nc.Close()
	}
}

// attachedConn returns the connection, or nil if there is none yet.
func (o *outbox) attachedConn() net.Conn {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.nc
}

// close closes the connection, and keeps the first reason. It does not wait for the writer.
func (o *outbox) close(err error) {
	o.mu.Lock()
	o.closeLocked(err)
	o.mu.Unlock()
}

func (o *outbox) closeLocked(err error) {
	if o.closed {
		return
	}
	o.closed = true
	o.err = err
	if o.nc != nil {
		o.nc.Close() // the connection is abandoned, so an error does not matter
	}
	o.hasWork.Broadcast()
	o.batchWritten.Broadcast()
}

// closeAfterFlush makes the writer send what is left, and then close the connection.
func (o *outbox) closeAfterFlush() {
	o.mu.Lock()
	o.draining = true
	o.hasWork.Broadcast()
	o.mu.Unlock()
}

// waitForRoom waits until at most n bytes are waiting to be written, and reports whether the outbox
// is still open.
func (o *outbox) waitForRoom(n int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for !o.closed && len(o.out) > n {
		o.waiting++
		o.batchWritten.Wait()
		o.waiting--
	}
	return !o.closed
}

// makeRoom makes room for n more bytes in the next batch. The caller holds mu.
func (o *outbox) makeRoom(n int) {
	if cap(o.out)-len(o.out) < n {
		o.out = buffers.Grow(o.out, max(n, len(o.out)/4))
	}
}

// flushAndUnlock wakes the writer if there is something to send. The caller holds mu, which this
// releases.
func (o *outbox) flushAndUnlock() {
	if !o.busy && len(o.out) > 0 {
		o.hasWork.Signal()
	}
	o.mu.Unlock()
}

// write sends b in chunks, so that the progress of a long message shows that the peer is alive. The
// first chunk shows nothing: the kernel accepts it even if the peer has vanished.
func (o *outbox) write(b []byte) (total int, err error) {
	for total < len(b) && err == nil {
		var n int
		n, err = o.nc.Write(b[total:min(len(b), total+writeChunkSize)])
		if total > 0 && n > 0 {
			o.lastActivity.Store(o.now())
		}
		total += n
		if o.bytesSent != nil {
			o.bytesSent.Add(uint64(n))
		}
	}
	return total, err
}

// writeLoop is the writer goroutine. It returns when the outbox is closed; then written is final.
func (o *outbox) writeLoop() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for {
		for o.busy || (!o.closed && len(o.out) == 0) {
			if o.draining && !o.busy {
				o.closeLocked(errClosed)
				break
			}
			o.hasWork.Wait()
		}
		if o.closed {
			return
		}

		// Yield, so that goroutines that are about to append make it into this batch.
		o.busy = true
		o.mu.Unlock()
		runtime.Gosched()
		o.mu.Lock()

		o.writeBatch()
	}
}

// writeBatch writes what has accumulated. The caller holds mu and has set busy. writeBatch releases mu
// during the write, and clears busy.
func (o *outbox) writeBatch() {
	batch := o.out
	o.base += uint64(len(batch))
	o.out = o.spare[:0]
	o.spare = nil
	o.mu.Unlock()
	n, err := o.write(batch)
	o.mu.Lock()

	o.written += uint64(n)
	o.busy = false
	if cap(batch) <= maxReusedBuffer {
		o.spare = batch[:0]
	} else {
		buffers.Put(batch)
	}
	if o.waiting > 0 {
		o.batchWritten.Broadcast()
	}
	if err != nil {
		o.closeLocked(err)
	}
}

// flushDirectly sends a small batch from the calling goroutine, which saves waking the writer. It blocks
// if the socket's buffer is full. It suits a caller that has added a whole batch, and has no other work.
func (o *outbox) flushDirectly() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.busy || o.closed || len(o.out) == 0 {
		return
	}
	if len(o.out) <= maxDirectBytes {
		o.busy = true
		o.writeBatch()
	}
	if len(o.out) > 0 || o.draining || o.closed {
		o.hasWork.Signal()
	}
}
