// Package logqueue puts a bounded queue in front of a log, so that a log whose reader has stalled
// never blocks the program. Lines are written in order, by one goroutine. If the queue is full, new
// lines are dropped and counted, those of the lowest priority first.
package logqueue

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// Priority decides how much of the queue a line may use.
type Priority int

// The priorities.
const (
	Normal Priority = iota
	Low             // lines that clients can cause in any number
	High            // lines that must get through a flood of others

	priorities = iota
)

// maxQueuedBytes is, by priority, the size of the queue from which lines are dropped.
var maxQueuedBytes = [priorities]int{Low: 2 << 20, Normal: 3 << 20, High: 4 << 20}

const (
	// closeTimeout is how long Close waits for the log.
	closeTimeout = time.Second

	// dropReportInterval is how often the number of dropped lines is logged.
	dropReportInterval = 10 * time.Second
)

// ErrFull is returned for a line that was dropped.
var ErrFull = errors.New("the log queue is full")

type priorityKey struct{}

// WithPriority returns a context that gives its priority to the records that are logged with it.
func WithPriority(ctx context.Context, priority Priority) context.Context {
	return context.WithValue(ctx, priorityKey{}, priority)
}

// Queue is a log that never blocks. It is safe for concurrent use.
type Queue struct {
	out    io.Writer
	logger *slog.Logger

	wake    chan struct{} // signals that lines were added
	closing chan struct{} // closed by Close
	done    chan struct{} // closed when run has returned

	dropped     atomic.Uint64
	writeErrors atomic.Uint64
	reported    uint64 // how many of the dropped lines were logged; used only by run

	mu    sync.Mutex // guards the fields below; never held while writing
	lines [][]byte
	size  int // of the lines that are not written yet, in bytes
}

// New starts a queue that writes to out. format returns a handler that writes each record with one
// call, as those of package slog do. The caller must call Close.
func New(out io.Writer, format func(io.Writer) slog.Handler) *Queue {
	q := &Queue{out: out, wake: make(chan struct{}, 1), closing: make(chan struct{}), done: make(chan struct{})}
	var h handler
	for priority := range h {
		h[priority] = format(q.Writer(Priority(priority)))
	}
	q.logger = slog.New(h)
	go q.run()
	return q
}

// Logger returns a logger that formats records at once, and queues the lines. Its handler returns
// ErrFull for a dropped record.
func (q *Queue) Logger() *slog.Logger { return q.logger }

// Writer returns a writer that queues each write as one line, or returns ErrFull.
func (q *Queue) Writer(priority Priority) io.Writer { return writer{queue: q, priority: priority} }

// Dropped returns the number of lines that did not fit into the queue.
func (q *Queue) Dropped() uint64 { return q.dropped.Load() }

// WriteErrors returns the number of lines for which the log returned an error.
func (q *Queue) WriteErrors() uint64 { return q.writeErrors.Load() }

// Close waits until the queued lines are written, but at most for a second. Later lines are lost.
func (q *Queue) Close() {
	close(q.closing)
	select {
	case <-q.done:
	case <-time.After(closeTimeout):
	}
}

func (q *Queue) run() {
	defer close(q.done)
	ticker := time.NewTicker(dropReportInterval)
	defer ticker.Stop()
	for {
		select {
		case <-q.wake:
			q.writeQueued()
		case <-ticker.C:
			q.reportDrops()
		case <-q.closing:
			q.writeQueued() // makes room for the report
			q.reportDrops()
			q.writeQueued()
			return
		}
	}
}

// writeQueued writes the lines that are queued now. They count toward the size until they are written.
func (q *Queue) writeQueued() {
	q.mu.Lock()
	lines := q.lines
	q.lines = nil
	q.mu.Unlock()

	for _, line := range lines {
		if _, err := q.out.Write(line); err != nil {
			q.writeErrors.Add(1) // a broken log can only be reported in a metric
		}
		q.mu.Lock()
		q.size -= len(line)
		q.mu.Unlock()
	}
}

func (q *Queue) reportDrops() {
	dropped := q.dropped.Load()
	if dropped == q.reported {
		return
	}
	q.logger.ErrorContext(WithPriority(context.Background(), High), "dropped log lines, because the log was blocked or too slow", "dropped", dropped-q.reported)
	q.reported = dropped
}

// writer adds lines of one priority to a queue.
type writer struct {
	queue    *Queue
	priority Priority
}

func (w writer) Write(line []byte) (int, error) {
	q := w.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.size >= maxQueuedBytes[w.priority] {
		q.dropped.Add(1)
		return 0, ErrFull
	}
	q.lines = append(q.lines, bytes.Clone(line))
	q.size += len(line)
	select {
	case q.wake <- struct{}{}:
	default:
	}
	return len(line), nil
}

// handler passes each record to the handler for its priority.
type handler [priorities]slog.Handler

func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return h[Normal].Enabled(ctx, level)
}

func (h handler) Handle(ctx context.Context, record slog.Record) error {
	priority, _ := ctx.Value(priorityKey{}).(Priority) // Normal if there is none
	return h[priority].Handle(ctx, record)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	for i := range h {
		h[i] = h[i].WithAttrs(attrs)
	}
	return h
}

func (h handler) WithGroup(name string) slog.Handler {
	for i := range h {
		h[i] = h[i].WithGroup(name)
	}
	return h
}
