package httpapi

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// auditQueueSize is how many records may wait to be written.
	auditQueueSize = 4096

	// reservedAuditSlots is the part of the queue that only important records may use, so that they
	// get through a flood of reads and writes.
	reservedAuditSlots = 512

	// At the default audit level, the records that non-admins can cause are rate-limited, so that no
	// client can fill the log or crowd out the records of others.
	auditsPerMinute          = 100 // for each auditRateKey
	anonymousAuditsPerMinute = 300 // for all unauthenticated sources together

	// dropReportInterval is how often the number of dropped records is logged.
	dropReportInterval = 10 * time.Second
)

// auditRecord is one entry of the audit log.
type auditRecord struct {
	time    time.Time // when the request started
	user    string    // "" if unknown
	address string    // of the client
	proxy   string    // the address of the trusted proxy that has named the client, or ""
	traceID string    // from the traceparent header, or ""
	action  string    // method and path, without bucket, key or user name
	bucket  string
	key     string // or the prefix, or the name of the affected user
	outcome string // "ok", or the error code
	change  string // the requested grants or settings as JSON, or ""
	effect  string // what a ring change does to regions and nodes, or ""
}

// truncate shortens the fields that the client controls to about maxBytes each.
func (r *auditRecord) truncate(maxBytes int) {
	for _, field := range []*string{&r.action, &r.bucket, &r.key, &r.change} {
		if len(*field) > maxBytes {
			*field = (*field)[:maxBytes] + "…"
		}
	}
}

// auditRateKey identifies a series of records that is limited to auditsPerMinute.
type auditRateKey struct {
	user string // "" if the client is not authenticated
	host string // the client's address; set only if user is ""
	op   string // the operation of a change; "" for rejected requests
}

// auditLog writes records in its own goroutine, so that no request waits for the log. It is safe for
// concurrent use.
type auditLog struct {
	queue   chan auditRecord
	closing chan struct{} // closed when no more records will be added
	done    chan struct{} // closed when all records have been written

	dropped     atomic.Uint64 // records lost to a full queue or to a rate limit
	writeErrors atomic.Uint64 // records for which the log handler returned an error

	mu             sync.Mutex           // guards the rate limit state below
	minute         int64                // the minute since the Unix epoch to which the counts belong
	counts         map[auditRateKey]int // records in that minute
	anonymousCount int                  // the sum of the counts of unauthenticated sources
}

func newAuditLog() *auditLog {
	return &auditLog{
		queue:   make(chan auditRecord, auditQueueSize),
		closing: make(chan struct{}),
		done:    make(chan struct{}),
		counts:  map[auditRateKey]int{},
	}
}

// allow counts a record against the rate limit of its source. It returns false if the limit for this
// minute has been reached.
func (l *auditLog) allow(source auditRateKey) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if minute := time.Now().Unix() / 60; minute != l.minute {
		l.minute = minute
		l.anonymousCount = 0
		clear(l.counts)
	}

	if l.counts[source] == auditsPerMinute {
		return false
	}
	if source.user == "" {
		if l.anonymousCount == anonymousAuditsPerMinute {
			return false
		}
		l.anonymousCount++
	}
	l.counts[source]++
	return true
}

// add queues a record, or drops it if only the reserved slots are free.
func (l *auditLog) add(record auditRecord) {
	if len(l.queue) >= auditQueueSize-reservedAuditSlots {
		l.dropped.Add(1)
		return
	}
	l.addImportant(record)
}

// addImportant queues a record that may use the reserved slots. It drops the record if the queue is
// full.
func (l *auditLog) addImportant(record auditRecord) {
	select {
	case l.queue <- record:
	default:
		l.dropped.Add(1)
	}
}

// run writes records until close is called, and then the rest of the queue.
func (l *auditLog) run(logger *slog.Logger) {
	defer close(l.done)
	ticker := time.NewTicker(dropReportInterval)
	defer ticker.Stop()

	var reported uint64
	reportDrops := func() {
		if dropped := l.dropped.Load(); dropped > reported {
			logger.Warn("dropped audit log lines: too many requests at once", "dropped", dropped-reported)
			reported = dropped
		}
	}
	defer reportDrops()

	for {
		select {
		case record := <-l.queue:
			l.write(logger, record)
		case <-ticker.C:
			reportDrops()
		case <-l.closing:
			for len(l.queue) > 0 {
				l.write(logger, <-l.queue)
			}
			return
		}
	}
}

// write writes a record regardless of the log level, because the audit log has its own setting.
func (l *auditLog) write(logger *slog.Logger, record auditRecord) {
	entry := slog.NewRecord(record.time, slog.LevelInfo, "audit", 0)
	entry.AddAttrs(
		slog.String("user", record.user),
		slog.String("address", record.address),
		slog.String("action", record.action),
		slog.String("bucket", record.bucket),
		slog.String("key", record.key),
		slog.String("outcome", record.outcome),
	)
	if record.proxy != "" {
		entry.AddAttrs(slog.String("proxy", record.proxy))
	}
	if record.traceID != "" {
		entry.AddAttrs(slog.String("trace_id", record.traceID))
	}
	if record.change != "" {
		entry.AddAttrs(slog.String("change", record.change))
	}
	if record.effect != "" {
		entry.AddAttrs(slog.String("effect", record.effect))
	}
	if err := logger.Handler().Handle(context.Background(), entry); err != nil {
		l.writeErrors.Add(1) // a broken log can only be reported in a metric
	}
}

// close stops run, and waits up to a second until all records have been written.
func (l *auditLog) close() {
	close(l.closing)
	select {
	case <-l.done:
	case <-time.After(time.Second):
	}
}
