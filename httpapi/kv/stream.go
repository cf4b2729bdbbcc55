package kv

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/deadline"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// heartbeatInterval is the longest silence on a stream. After a longer one, a client assumes that
	// the node has failed. Heartbeats also let the node notice clients that have disconnected.
	heartbeatInterval = 10 * time.Second

	// heartbeatAlignment rounds the time of heartbeats, so that many streams share one CPU wakeup.
	heartbeatAlignment = 100 * time.Millisecond

	// maxSentETags limits the keys for which a stream remembers what it has sent.
	maxSentETags = 1000

	// maxPendingKeys limits the changed keys that a stream has not yet read. Beyond it, the stream
	// sends a reset.
	maxPendingKeys = 20_000

	// pendingKeyBytes is the memory for a pending key, whose text the streams share.
	pendingKeyBytes = 16

	// watchBatchBytes is the size of the values that a stream aims to read at once. It is half of the
	// limit of quorum.ReadOptions.ForWatcher.
	watchBatchBytes = 256 << 10

	// maxSinglesAfterFailure is how many keys a stream reads one by one before it tries another batch.
	maxSinglesAfterFailure = 16
)

// watchStream is the response to a watch on a prefix. It consists of three kinds of lines: a key
// with its current values; a token, from which the client can resume; and a reset, after which the
// client must list all keys again.
type watchStream struct {
	handlers *Handlers
	call     *call.Call
	watcher  *watch.Watcher

	level         request.Level // of all reads, even if the bucket's r changes
	isEventStream bool          // lines are framed as server-sent events instead of NDJSON

	resumeToken    string    // all changes before this position have been sent
	sentSinceToken bool      // keys or "more" have been sent since the token last advanced
	lastHeartbeat  time.Time // when the stream was last caught up, or last repeated its token
	blockedSince   time.Time // the first of an unbroken series of failures to catch up, or zero

	pending   []string          // keys that have changed, and are still to be read and sent
	retry     pacing.Backoff    // between attempts to read pending keys
	sentETags map[string]string // by key; suppresses duplicates, since each owner reports a change
	expiries  map[string]int64  // by key: when to read it again because a value expires, in Unix ns
	readErr   error             // of the last changed key that could not be read
}

func newStream(h *Handlers, c *call.Call, watcher *watch.Watcher, level request.Level, since string) *watchStream {
	return &watchStream{
		handlers:      h,
		call:          c,
		watcher:       watcher,
		level:         level,
		isEventStream: c.WantsEventStream(),
		resumeToken:   since,
		lastHeartbeat: time.Now(),
		retry:         pacing.Backoff{Initial: 100 * time.Millisecond, Max: time.Second},
		sentETags:     map[string]string{},
		expiries:      map[string]int64{},
	}
}

// sendHeader starts the response.
func (s *watchStream) sendHeader() {
	out := &s.call.Response
	out.Status = http.StatusOK
	out.LineFramed = true

	header := out.Header()
	header["Content-Type"] = call.TypeNDJSON
	if s.isEventStream {
		header["Content-Type"] = call.TypeEventStream
	}
	header["X-Accel-Buffering"] = []string{"no"} // disables response buffering in nginx

	// A stream usually ends because its client should move, and it is then too late for this header.
	out.CloseConnection()
	out.SendHeader()
}

// run sends changes until ctx ends, the client disconnects, or this node loses contact with so many
// owners that it could miss changes. The client then resumes on another node.
func (s *watchStream) run(ctx context.Context) {
	out := &s.call.Response
	heartbeatDue := false
	for {
		changes := s.watcher.TakeChanges()
		if s.watcher.IsIsolated() {
			return
		}
		s.enqueueChanges(changes)
		if !s.sendPendingKeys(ctx) {
			return
		}

		var delay time.Duration
		if len(s.pending) == 0 {
			s.blockedSince = time.Time{}
			s.advanceToken(changes.ResumeToken, heartbeatDue)
			delay = s.idleDelay()
		} else {
			// These keys lack a quorum. Retry them later, so that they do not block other keys.
			s.sendHeartbeatIfDue()
			delay = s.retry.Next()
		}
		if out.FlushNetwork() != nil || out.IsBroken() {
			return
		}

		heartbeatDue = s.awaitChange(ctx, delay)
		if ctx.Err() != nil {
			return
		}
	}
}

// enqueueChanges adds the changed and the expired keys to s.pending. If changes may have been
// missed, or too many are pending, it sends a reset in place of the changed keys.
func (s *watchStream) enqueueChanges(changes watch.Changes) {
	s.addPending(changes.Keys)
	if changes.Reset || len(s.pending) > maxPendingKeys {
		s.pending = nil
		reason := api.ResetChangesNotKept
		if s.resumeToken == "" {
			reason = api.ResetNoToken
		}
		s.sendReset(reason, changes.ResumeToken)
	}

	var expired []string
	for key, expiry := range s.expiries {
		if s.call.Now().UnixNano() > expiry {
			expired = append(expired, key)
			delete(s.expiries, key)
		}
	}
	s.addPending(expired)
}

// addPending adds keys to s.pending, without duplicates. It takes over the slice.
func (s *watchStream) addPending(keys []string) {
	if len(keys) > 0 {
		keys = append(keys, s.pending...)
		slices.Sort(keys)
		s.pending = slices.Compact(keys)
	}
}

func (s *watchStream) sendReset(reason api.ResetReason, token string) {
	clear(s.sentETags)
	s.resumeToken = token
	s.sentSinceToken = false
	s.sendTokenLine(`"reset":true,"reason":"` + string(reason) + `",`)
}

// sendPendingKeys sends each pending key that can be read. It returns false if the stream must end.
func (s *watchStream) sendPendingKeys(ctx context.Context) bool {
	keys := s.pending
	s.pending = nil // collects those that fail
	defer s.call.Memory.Release()
	waitCtx, cancel := deadline.NewContext(ctx, time.Now().Add(s.call.Timeout))
	defer cancel()
	if s.call.Memory.Grow(waitCtx, pendingKeyBytes*int64(len(keys))) != nil {
		return false // too many streams are far behind
	}

	return sendInBatches(ctx, s, keyQueue[string]{
		next: func(limit int) []string { return keys[:min(limit, len(keys))] },
		send: func(batch []string, window *budget.Window) (int, error) {
			// sendKeys requeues keys that fail individually, so an error is that of the whole batch.
			postponed, err := s.sendKeys(ctx, batch, window)
			if err != nil {
				return len(batch), err
			}
			keys = append(keys[len(batch):], postponed...)
			return 0, nil
		},
		skip: func(key string) {
			keys = keys[1:]
			s.pending = append(s.pending, key)
		},
	})
}

// keyQueue holds the keys for sendInBatches.
type keyQueue[K any] struct {
	// next returns up to limit keys from the front.
	next func(limit int) []K

	// send reads and sends the keys from next, and reports their sizes to window. It returns how
	// many have failed and are still at the front, and one of their errors.
	send func(keys []K, window *budget.Window) (failed int, err error)

	// skip removes the first key, which cannot be read now. The stream tries it again later.
	skip func(key K)
}

// sendInBatches empties a queue. After a failure in a batch, it reads some keys one by one, because
// the batch may have been too large, and a node that refuses batches may still read single keys. It
// returns false if the stream must end.
func sendInBatches[K any](ctx context.Context, s *watchStream, queue keyQueue[K]) bool {
	var window budget.Window
	singles := 0 // how many of the next keys to read one by one
	for {
		limit := window.Next(watchBatchBytes, api.MaxBatch)
		if singles > 0 {
			singles--
			limit = 1
		}
		keys := queue.next(limit)
		if len(keys) == 0 {
			return true
		}

		failed, err := queue.send(keys, &window)
		if isInvalidRead(err) || s.call.Response.IsBroken() || ctx.Err() != nil {
			return false
		}
		if len(keys) > 1 {
			singles = min(failed, maxSinglesAfterFailure)
		} else if failed > 0 {
			queue.skip(keys[0])
			s.readErr = err
		}
	}
}

// sendKeys reads keys in one batch, sends those that it could read, and reports their sizes to window. It
// returns the keys that did not fit, and adds those that have failed to s.pending. It returns an error instead if the whole
// batch has failed, or if a read is invalid.
func (s *watchStream) sendKeys(ctx context.Context, keys []string, window *budget.Window) (postponed []string, _ error) {
	memory := s.call.Memory.NewSibling()
	defer memory.Release()
	reads := make([]quorum.Read, len(keys))
	for i, key := range keys {
		reads[i] = s.newRead(key, &memory)
	}
	if err := s.handlers.readForWatcher(ctx, s.call, s.handlers.watchReads, reads); err != nil {
		return nil, err
	}

	for i, read := range reads {
		if read.Err == nil {
			window.Observe(vclock.EncodedSize(read.Result.Object))
			s.scheduleExpiry(keys[i], read.Result.Object)
			s.sendKey(keys[i], read.Result.Object)
		}
		if isInvalidRead(read.Err) || s.call.Response.IsBroken() || ctx.Err() != nil {
			return nil, read.Err
		}
		if hasCode(read.Err, api.CodeTooLarge) {
			postponed = append(postponed, keys[i])
		} else if read.Err != nil {
			s.pending = append(s.pending, keys[i])
			s.readErr = read.Err
		}
	}
	return postponed, nil
}

// newRead returns a read for readForWatcher. A sloppy one could miss the change, and no further notification
// would correct that.
func (s *watchStream) newRead(key string, memory *budget.Grant) quorum.Read {
	return quorum.Read{Key: ring.Key{Name: key}, Options: quorum.ReadOptions{R: s.level, Sloppy: quorum.No, Memory: memory}}
}

// isInvalidRead reports whether retrying a read cannot help, because the bucket has become one that
// rejects the stream's level. When the client reconnects, it gets a suitable level or an error.
func isInvalidRead(err error) bool { return hasCode(err, api.CodeInvalidArgument) }

func hasCode(err error, code api.Code) bool {
	rejection, ok := errors.AsType[*request.Error](err)
	return ok && rejection.Code == code
}

// scheduleExpiry arranges to read a key again if no owner will announce the expiry of one of its values.
func (s *watchStream) scheduleExpiry(key string, object vclock.Object) {
	expiry := unannouncedExpiry(object, s.call.Now())
	if expiry != 0 && len(s.expiries) < maxPendingKeys {
		s.expiries[key] = expiry
	}
}

// sendKey sends the state of a key, unless the client already has it.
func (s *watchStream) sendKey(key string, object vclock.Object) {
	etag := etagOf(s.call, key, object)
	if s.sentETags[key] == etag {
		return
	}
	if len(s.sentETags) == maxSentETags {
		clear(s.sentETags)
	}
	s.sentETags[key] = etag

	s.sentSinceToken = true
	s.beginLine()
	encodeListEntry(s.call, key, object, wholeValues)
	s.endLine()
}

// advanceToken records that everything before token has been sent. It sends the token if keys were sent
// since the last one, or as a heartbeat.
func (s *watchStream) advanceToken(token string, heartbeatDue bool) {
	s.resumeToken = token
	s.lastHeartbeat = time.Now()
	s.retry.Reset()
	if s.sentSinceToken || heartbeatDue {
		s.sentSinceToken = false
		s.sendTokenLine("")
	}
}

// sendHeartbeatIfDue sends the old token as a heartbeat while pending keys keep it from advancing.
func (s *watchStream) sendHeartbeatIfDue() {
	hasTimedOut := s.recordBlocked()
	switch {
	case hasTimedOut && time.Since(s.lastHeartbeat) >= s.retry.Max:
		s.sendBlocked(s.readErr)
	case time.Since(s.lastHeartbeat) > heartbeatInterval:
		s.sendTokenLine(`"more":true,`)
	default:
		return
	}
	s.sentSinceToken = true // the client must also learn when it has caught up
	s.lastHeartbeat = time.Now()
}

// recordBlocked records that the stream has failed to catch up. It reports whether that has lasted for the
// request's timeout. A shorter delay, as during a restart, is no error.
func (s *watchStream) recordBlocked() (hasTimedOut bool) {
	if s.blockedSince.IsZero() {
		s.blockedSince = time.Now()
	}
	return time.Since(s.blockedSince) >= s.call.Timeout
}

// sendBlocked sends the token with the error that keeps the stream from catching up.
func (s *watchStream) sendBlocked(err error) {
	p := *s.call.ProblemFor(err)
	p.Detail = "the watch cannot catch up: " + p.Detail
	p.Outcome = "" // as for any read
	p.RequestID = s.call.RequestID()
	encoded, _ := json.Marshal(&p) // cannot fail
	s.sendTokenLine(`"more":true,"error":` + string(encoded) + ",")

	// One outage can block thousands of streams.
	interval := time.Now().UnixNano() / int64(heartbeatInterval)
	if s.handlers.lastBlockedWarning.Swap(interval) != interval {
		s.call.Logger().Warn("a watch cannot catch up; retrying", "error", err)
	}
}

// idleDelay returns how long a stream without pending keys may wait for a notification.
func (s *watchStream) idleDelay() time.Duration {
	if len(s.expiries) > 0 {
		return time.Second
	}
	return heartbeatInterval - time.Duration(time.Now().UnixNano())%heartbeatAlignment
}

// awaitChange waits for a notification, for the timeout, or for the end of ctx.
func (s *watchStream) awaitChange(ctx context.Context, timeout time.Duration) (timedOut bool) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-s.watcher.Changed:
		_ = pacing.Sleep(ctx, replicationDelay) // the caller checks ctx
		return false
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// sendTokenLine sends a line with the current token. otherFields is "", or JSON fields that end with a
// comma.
func (s *watchStream) sendTokenLine(otherFields string) {
	out := &s.call.Response
	s.beginLine()
	out.Buf = append(out.Buf, '{')
	out.Buf = append(out.Buf, otherFields...)
	out.Buf = append(out.Buf, `"resume_token":"`...)
	out.Buf = append(out.Buf, s.resumeToken...)
	out.Buf = append(out.Buf, `"}`...)
	if s.isEventStream { // a browser returns the ID in Last-Event-ID
		out.Buf = append(out.Buf, "\nid: "...)
		out.Buf = append(out.Buf, s.resumeToken...)
	}
	s.endLine()
}

// beginLine prepares the response buffer for the JSON document of a line.
func (s *watchStream) beginLine() {
	out := &s.call.Response
	out.ExtendWriteDeadline()
	out.Buf = out.Buf[:0]
	if s.isEventStream {
		out.Buf = append(out.Buf, "data: "...)
	}
}

// endLine terminates a line and sends it.
func (s *watchStream) endLine() {
	out := &s.call.Response
	out.Buf = append(out.Buf, '\n')
	if s.isEventStream {
		out.Buf = append(out.Buf, '\n')
	}
	out.Flush()
}

// unannouncedExpiry returns the earliest expiry in an object for which the watcher may get no
// notification, in Unix nanoseconds, or 0 if there is none. Owners of protocol 12 announce only that of a key's
// last value, and any may have done so already if their clocks are ahead. The result may be in the past,
// because a value can expire after the read that returned it.
func unannouncedExpiry(object vclock.Object, now time.Time) int64 {
	var earliest int64
	for i := range object.Siblings {
		expiry := int64(object.Siblings[i].Expiry)
		if expiry == 0 || object.Siblings[i].Tombstone {
			continue
		}
		willBeAnnounced := object.CountValues() == 1 && expiry >= now.Add(watch.MaxClockSkew).UnixNano()
		if !willBeAnnounced && (earliest == 0 || expiry < earliest) {
			earliest = expiry
		}
	}
	return earliest
}
