package watch

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
)

const (
	// retention is how long a watcher can stay away and still resume: a log keeps each change for this
	// long, and the changes of a bucket are still logged for this long after its last watcher has left.
	retention = 10 * time.Minute

	// maxResponseBytes is the approximate limit for the keys in one poll response.
	maxResponseBytes = 1 << 20

	// maxSourceBuckets limits the buckets that all hubs together watch on one source. It is far above
	// any legitimate use.
	maxSourceBuckets = 1 << 16
)

// Source logs the changes of the local store, and serves them to the hubs of all nodes. It is safe for
// concurrent use.
type Source struct {
	// logs has the change log of each watched bucket, or is nil if there is none. It is copied on
	// write, so that RecordChange needs no lock to read it.
	logs atomic.Pointer[map[string]*changeLog]

	bucketAdded pacing.Signal // wakes Run

	mu         sync.Mutex                    // serializes writers of logs, and guards the fields below
	lastPolled map[string]time.Time          // by bucket; has the same keys as logs
	held       map[ring.NodeID]pacing.Signal // by the polling node; ends the hold of its poll
}

// NewSource returns a source. It logs nothing until a hub polls it.
func NewSource() *Source {
	return &Source{
		bucketAdded: pacing.NewSignal(),
		held:        map[ring.NodeID]pacing.Signal{},
		lastPolled:  map[string]time.Time{},
	}
}

// currentLogs returns the change logs by bucket. The map may be nil, and must not be modified.
func (s *Source) currentLogs() map[string]*changeLog {
	if logs := s.logs.Load(); logs != nil {
		return *logs
	}
	return nil
}

// WatchedBucketCount returns the number of buckets that any node watches.
func (s *Source) WatchedBucketCount() int { return len(s.currentLogs()) }

// LogBytes returns the approximate memory of the change logs, in bytes.
func (s *Source) LogBytes() int {
	total := 0
	for _, log := range s.currentLogs() {
		total += log.byteSize()
	}
	return total
}

// RecordChange records that a key may have changed. The store calls it for every write. While
// nothing is watched, it costs one atomic load.
func (s *Source) RecordChange(bucketID, key string) {
	logs := s.logs.Load()
	if logs == nil {
		return
	}
	if log := (*logs)[ring.BucketName(bucketID)]; log != nil {
		log.add(key, maxLogBytes/len(*logs))
	}
}

// Handle serves an encoded poll request from another node. It blocks until there is a change to report,
// but at most for maxHold. It responds early if ctx ends, or if the same node polls again.
func (s *Source) Handle(ctx context.Context, from ring.NodeID, payload []byte) ([]byte, error) {
	var request pollRequest
	reader := wire.NewReader(payload, errMalformed)
	reader.ExpectVersion(wireVersion)
	if err := wire.Unmarshal(reader, &request); err != nil {
		return nil, err
	}
	if len(request.buckets) > MaxBuckets {
		return nil, fmt.Errorf("%w: %d buckets", errMalformed, len(request.buckets))
	}
	for _, position := range request.buckets {
		if len(position.prefixes) > maxPrefixes {
			return nil, fmt.Errorf("%w: %d prefixes", errMalformed, len(position.prefixes))
		}
	}

	response := s.poll(ctx, from, &request)
	return wire.Marshal([]byte{wireVersion}, &response), nil
}

// poll holds a request until it has something to report, and returns the changes since its positions.
func (s *Source) poll(ctx context.Context, from ring.NodeID, request *pollRequest) pollResponse {
	arrivedAt := time.Now()
	s.hold(ctx, from, request)
	heldFor := time.Since(arrivedAt)
	response := s.readChanges(request)
	response.heldFor = heldFor
	return response
}

// hold waits until a request should be answered.
func (s *Source) hold(ctx context.Context, from ring.NodeID, request *pollRequest) {
	ready := pacing.NewSignal()
	release := s.replaceHeldPoll(from, ready)
	defer release()
	if request.hold == 0 {
		return
	}

	logs := s.ensureLogs(request)
	for _, position := range request.buckets {
		stop := logs[position.bucket].notifyOnChange(position, maxLogBytes/len(logs), ready)
		defer stop()
	}
	ready.Wait(ctx, request.hold)
}

// replaceHeldPoll registers a node's poll, and ends its previous one, which the hub has abandoned. A
// source thus holds one poll per node. The caller must call release.
func (s *Source) replaceHeldPoll(from ring.NodeID, ready pacing.Signal) (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held[from].Notify()
	s.held[from] = ready

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.held[from] == ready {
			delete(s.held, from)
		}
	}
}

// readChanges returns the changes since the positions in a request.
func (s *Source) readChanges(request *pollRequest) pollResponse {
	logs := s.ensureLogs(request)
	response := pollResponse{buckets: make([]bucketChanges, len(request.buckets))}
	remainingBytes := maxResponseBytes
	for i, from := range request.buckets {
		log := logs[from.bucket]
		changes := &response.buckets[i]
		changes.logID = log.id
		changes.keys, changes.next, changes.complete = log.read(from.logID, from.next, remainingBytes)
		for _, key := range changes.keys {
			remainingBytes -= entrySize(key)
		}
	}
	response.more = remainingBytes <= 0
	return response
}

// ensureLogs starts or keeps logging the buckets of a request. It returns logs that include them all.
func (s *Source) ensureLogs(request *pollRequest) map[string]*changeLog {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	logs := map[string]*changeLog{}
	for _, from := range request.buckets {
		if _, isLogged := s.lastPolled[from.bucket]; !isLogged {
			logs[from.bucket] = newChangeLog()
		}
		s.lastPolled[from.bucket] = now
	}
	if len(logs) == 0 {
		return s.currentLogs()
	}

	s.evictExcessLogs(now)
	maps.Copy(logs, s.currentLogs())
	s.logs.Store(&logs)
	s.bucketAdded.Notify()
	return logs
}

// Run logs the keys whose values expire, and drops old changes and the logs that no hub still polls,
// until ctx ends. expiredSince is storage.TombstoneGC.ExpiredSince.
func (s *Source) Run(ctx context.Context, logger *slog.Logger, expiredSince func(since uint64, yield func(bucket, key string)) (until uint64, err error)) {
	var since uint64
	wasFailing := false
	for ctx.Err() == nil {
		if s.logs.Load() == nil {
			since = 0
			s.bucketAdded.Wait(ctx, retention)
			continue
		}

		var err error
		since, err = expiredSince(since, s.RecordChange)
		if err != nil && !wasFailing {
			logger.Warn("cannot scan for expired values; watchers may be notified of them late", "error", err)
		}
		wasFailing = err != nil

		now := time.Now()
		s.mu.Lock()
		s.dropIdleLogs(now.Add(-retention))
		s.mu.Unlock()
		for _, log := range s.currentLogs() {
			log.dropExpired(now)
		}
		_ = pacing.Sleep(ctx, time.Second) // the loop condition checks ctx
	}
}

// evictExcessLogs shortens the retention when there are many logs, so that a client that keeps
// watching new buckets cannot crowd out those that hubs still poll. The caller holds mu.
func (s *Source) evictExcessLogs(now time.Time) {
	if s.WatchedBucketCount() > MaxBuckets {
		s.dropIdleLogs(now.Add(-silenceTimeout))
	}
	for age := silenceTimeout / 2; age > 0 && s.WatchedBucketCount() > maxSourceBuckets; age /= 2 {
		s.dropIdleLogs(now.Add(-age))
	}
}

// dropIdleLogs drops the logs that have not been polled after cutoff. The caller holds mu.
func (s *Source) dropIdleLogs(cutoff time.Time) {
	current := s.currentLogs()
	active := map[string]*changeLog{}
	for bucket, log := range current {
		if s.lastPolled[bucket].After(cutoff) {
			active[bucket] = log
		} else {
			delete(s.lastPolled, bucket)
		}
	}

	switch {
	case len(active) == 0:
		s.logs.Store(nil)
	case len(active) < len(current):
		s.logs.Store(&active)
	}
}
