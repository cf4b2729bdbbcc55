package httpapi

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/logqueue"
)

const (
	// At the default audit level, the records that non-admins can cause are rate-limited, so that no
	// client can fill the log or crowd out the records of others.
	auditsPerMinute          = 100 // for each auditRateKey
	anonymousAuditsPerMinute = 300 // for all unauthenticated sources together

	// dropReportInterval is how often the number of rate-limited records is logged.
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
		*field = humanize.Abbreviate(*field, maxBytes)
	}
}

// auditRateKey identifies a series of records that is limited to auditsPerMinute.
type auditRateKey struct {
	user string // "" if the client is not authenticated
	host string // the client's address; set only if user is ""
	op   string // the operation of a change; "" for rejected requests
}

// auditLog applies rate limits to audit records, and writes them to the node's log. It is safe for
// concurrent use.
type auditLog struct {
	logger *slog.Logger

	rateLimited atomic.Uint64 // records lost to a rate limit
	refused     atomic.Uint64 // records that the log did not accept

	mu             sync.Mutex           // guards the rate limit state below
	minute         int64                // the minute since the Unix epoch to which the counts belong
	counts         map[auditRateKey]int // records in that minute
	anonymousCount int                  // the sum of the counts of unauthenticated sources
}

func newAuditLog(logger *slog.Logger) *auditLog {
	return &auditLog{logger: logger, counts: map[auditRateKey]int{}}
}

// dropped returns the number of records that were lost.
func (l *auditLog) dropped() uint64 { return l.rateLimited.Load() + l.refused.Load() }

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

// add logs a record that is among the first lines to be dropped if the log is too slow.
func (l *auditLog) add(record auditRecord) { l.write(record, logqueue.Low) }

// addImportant logs a record that gets through a flood of other lines.
func (l *auditLog) addImportant(record auditRecord) { l.write(record, logqueue.High) }

// reportRateLimited periodically logs how many records were lost to a rate limit, until ctx ends.
func (l *auditLog) reportRateLimited(ctx context.Context) {
	ticker := time.NewTicker(dropReportInterval)
	defer ticker.Stop()

	var reported uint64
	for stopping := false; !stopping; {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			stopping = true
		}
		if dropped := l.rateLimited.Load(); dropped > reported {
			l.logger.Warn("dropped audit log lines: too many requests at once", "dropped", dropped-reported)
			reported = dropped
		}
	}
}

// write writes a record regardless of the log level, because the audit log has its own setting.
func (l *auditLog) write(record auditRecord, priority logqueue.Priority) {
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
	ctx := logqueue.WithPriority(context.Background(), priority)
	if err := l.logger.Handler().Handle(ctx, entry); err != nil {
		l.refused.Add(1)
	}
}
