package watch

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

// maxLogBytes limits the memory of all change logs of a Source, and again of all those of a Hub.
const maxLogBytes = 16 << 20

// checkpointInterval is the precision with which a log knows the age of its keys.
const checkpointInterval = 30 * time.Second

// maxBacklogBytes is the size of unwatched keys at which a held poll responds.
const maxBacklogBytes = 64 << 10

// changeLog holds the recently changed keys of one bucket, with consecutive sequence numbers. It is
// safe for concurrent use.
type changeLog struct {
	// id is random and never 0. A sequence number is meaningful only together with the ID of its log.
	id uint64

	mu    sync.Mutex // guards the fields below
	first uint64     // the sequence number of keys[0]
	keys  []string   // elements are never modified, so readers may keep subslices
	size  int        // the sum of entrySize over keys

	checkpoints []logCheckpoint         // oldest first; see dropExpired
	waiters     map[*logWaiter]struct{} // the held polls that have not been notified yet
}

// logCheckpoint records where a log ended at some time. That is cheaper than a time for each key.
type logCheckpoint struct {
	at   time.Time
	next uint64 // the sequence number of the first key that was added later
}

// logWaiter is a poll that waits for changes in one log.
type logWaiter struct {
	ready    pacing.Signal // notified when the poll should respond
	prefixes prefixSet     // the keys that are reported without delay
	backlog  int           // the sum of entrySize over the keys that the poll has not received
}

// observe counts a logged key, and reports whether the poll should respond now. Keys that do not match
// can wait, but only until they fill a small part of a log of maxBytes, so that none is dropped unread.
func (w *logWaiter) observe(key string, maxBytes int) bool {
	w.backlog += entrySize(key)
	return w.prefixes.matches(key) || w.backlog >= min(maxBytes/8, maxBacklogBytes)
}

func newChangeLog() *changeLog {
	return &changeLog{id: rand.Uint64() | 1, waiters: map[*logWaiter]struct{}{}}
}

// entrySize estimates the memory for one key. The string header takes 16 bytes. On average, the spare
// capacity of the slice adds 2, and the allocator rounds a short key up by 4.
func entrySize(key string) int { return 22 + len(key) }

// add appends a key, and notifies the polls that wait for it. If the log then exceeds maxBytes, it
// drops the older half.
func (l *changeLog) add(key string, maxBytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keys = append(l.keys, strings.Clone(key)) // the key may point into a larger message
	l.size += entrySize(key)
	for waiter := range l.waiters {
		endsHold := waiter.observe(key, maxBytes)
		if endsHold {
			waiter.ready.Notify()
			delete(l.waiters, waiter)
		}
	}
	if l.size > maxBytes {
		half := (len(l.keys) + 1) / 2
		l.dropBefore(l.first + uint64(half))
	}
}

// dropExpired drops the keys that are older than retention, so that the memory of a log follows the
// recent write rate. It must be called regularly, because it also records the age of new keys.
func (l *changeLog) dropExpired(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	isCheckpointDue := len(l.checkpoints) == 0 || now.Sub(l.checkpoints[len(l.checkpoints)-1].at) >= checkpointInterval
	if isCheckpointDue {
		l.checkpoints = append(l.checkpoints, logCheckpoint{at: now, next: l.end()})
	}

	// The newest checkpoint is younger than retention, so it ends the loop.
	for now.Sub(l.checkpoints[0].at) >= retention {
		l.dropBefore(l.checkpoints[0].next)
		l.checkpoints = l.checkpoints[1:]
	}
}

// dropBefore drops the keys that precede a sequence number. The caller holds mu.
func (l *changeLog) dropBefore(sequence uint64) {
	if sequence <= l.first {
		return
	}
	count := sequence - l.first
	for _, dropped := range l.keys[:count] {
		l.size -= entrySize(dropped)
	}
	l.first = sequence
	l.keys = slices.Clone(l.keys[count:])
}

// end returns the sequence number that the next key will get. The caller holds mu.
func (l *changeLog) end() uint64 { return l.first + uint64(len(l.keys)) }

// read returns about maxBytes of keys, starting at sequence number from of the log logID, and the
// sequence number at which to continue. If this is another log, or it no longer has that position,
// complete is false and next is the end of the log.
func (l *changeLog) read(logID, from uint64, maxBytes int) (keys []string, next uint64, complete bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.hasPosition(logID, from) {
		return nil, l.end(), false
	}

	available := l.keys[from-l.first:]
	count := 0
	for size := 0; count < len(available) && size < maxBytes; count++ {
		size += entrySize(available[count])
	}
	return available[:count:count], from + uint64(count), true
}

// hasPosition reports whether the log can be read from a position without a gap. The caller holds mu.
func (l *changeLog) hasPosition(logID, from uint64) bool {
	return logID == l.id && from >= l.first && from <= l.end()
}

// notifyOnChange notifies ready once there is something to report from a position, which may be at
// once. maxBytes is as for add. The caller must call stop.
func (l *changeLog) notifyOnChange(from logPosition, maxBytes int, ready pacing.Signal) (stop func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	waiter := &logWaiter{ready: ready, prefixes: from.prefixes}
	endsHold := func(key string) bool { return waiter.observe(key, maxBytes) }
	hasNews := !l.hasPosition(from.logID, from.next) || slices.ContainsFunc(l.keys[from.next-l.first:], endsHold)
	if hasNews {
		ready.Notify()
	} else {
		l.waiters[waiter] = struct{}{}
	}

	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.waiters, waiter)
	}
}

// nextSequence returns the sequence number that the next key will get.
func (l *changeLog) nextSequence() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end()
}

// byteSize returns the approximate memory of the logged keys.
func (l *changeLog) byteSize() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.size
}
