package pipeline

import (
	"io"
	"runtime"
	"sync"
)

// maxPooledBatch is the capacity in bytes up to which the buffer of a batch is reused.
const maxPooledBatch = 512 << 10

// batch is the frames that are written with one system call.
type batch struct {
	frames []byte
	after  []func() // called when the frames have been written, or dropped
}

// batches is shared by all connections, so that an idle one holds no buffer.
var batches = sync.Pool{New: func() any { return new(batch) }}

func (b *batch) finish() {
	for _, f := range b.after {
		f()
	}
	clear(b.after)
	b.after = b.after[:0]
	b.frames = b.frames[:0]
	if cap(b.frames) <= maxPooledBatch {
		batches.Put(b)
	}
}

// outbox is the sending half of a connection. Any goroutine adds frames, and one writer sends what
// has accumulated. It never blocks, so its users must limit what they add.
type outbox struct {
	mu      sync.Mutex // guards the fields below
	hasWork sync.Cond  // on mu
	next    *batch     // nil if nothing waits
	started uint64     // how many batches the writer has taken
	closed  bool
}

func newOutbox() *outbox {
	o := &outbox{}
	o.hasWork.L = &o.mu
	return o
}

// add queues a frame, and returns the number of its batch. after, which may be nil, is called once
// the frame has been written or dropped.
func (o *outbox) add(kind frameType, id uint64, head, body []byte, after func()) (batchNumber uint64) {
	batchNumber = o.addUnflushed(kind, id, head, body, after)
	o.flush()
	return batchNumber
}

// flush makes sure that the writer sends the frames that were added before. It does not wait.
func (o *outbox) flush() { o.hasWork.Signal() }

// addUnflushed is like add, but the frame may wait until the next flush, so that others can join it.
func (o *outbox) addUnflushed(kind frameType, id uint64, head, body []byte, after func()) (batchNumber uint64) {
	o.mu.Lock()
	batchNumber = o.started + 1
	if o.closed {
		o.mu.Unlock()
		if after != nil {
			after()
		}
		return batchNumber
	}

	if o.next == nil {
		o.next = batches.Get().(*batch)
	}
	o.next.frames = appendFrame(o.next.frames, kind, id, head, body)
	if after != nil {
		o.next.after = append(o.next.after, after)
	}
	o.mu.Unlock()
	return batchNumber
}

// waitingBytes returns the size of the frames that the writer has not taken yet.
func (o *outbox) waitingBytes() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.next == nil {
		return 0
	}
	return len(o.next.frames)
}

// close drops the frames that wait, and all later ones. No byte of a batch with a higher number
// than the result has been, or will be, written.
func (o *outbox) close() (lastStarted uint64) {
	o.mu.Lock()
	o.closed = true
	dropped := o.next
	o.next = nil
	lastStarted = o.started
	o.hasWork.Signal()
	o.mu.Unlock()

	if dropped != nil {
		dropped.finish()
	}
	return lastStarted
}

// writeLoop writes batches until the outbox is closed or a write fails.
func (o *outbox) writeLoop(w io.Writer) error {
	for b := o.take(); b != nil; b = o.take() {
		_, err := w.Write(b.frames)
		b.finish()
		if err != nil {
			return err
		}
	}
	return nil
}

// take waits for the next batch. It returns nil if the outbox is closed.
func (o *outbox) take() *batch {
	o.mu.Lock()
	for o.next == nil && !o.closed {
		o.hasWork.Wait()
	}
	o.mu.Unlock()

	// Goroutines that are ready to run are often about to add a frame. If there are none, this returns
	// at once.
	runtime.Gosched()

	o.mu.Lock()
	defer o.mu.Unlock()
	b := o.next
	if b != nil {
		o.next = nil
		o.started++
	}
	return b
}
