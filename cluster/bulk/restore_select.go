package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/humanize"
)

// Interval is a span of time that includes its ends. A zero time leaves that end open.
type Interval struct{ Since, Until time.Time }

func (i Interval) contains(t time.Time) bool {
	return !t.Before(i.Since) && (i.Until.IsZero() || !t.After(i.Until))
}

// Earliest returns the first end that is not open, or zero. A backup can revert only changes made after it.
func (i Interval) Earliest() time.Time { return cmp.Or(i.Since, i.Until) }

// ParseTime parses a time in the format of RFC 3339, a duration before now, or a day in UTC. Only for a day
// do the ends of the result differ. Both are zero for "".
func ParseTime(text string, now time.Time) (Interval, error) {
	if text == "" {
		return Interval{}, nil
	}
	if day, err := time.Parse(time.DateOnly, text); err == nil {
		return Interval{day, day.Add(24*time.Hour - time.Nanosecond)}, nil
	}
	if ago, err := api.ParseDuration(text); err == nil && ago > 0 {
		return Interval{now.Add(-ago), now.Add(-ago)}, nil
	}
	at, err := time.Parse(time.RFC3339, strings.Replace(text, " ", "T", 1))
	if err != nil {
		return Interval{}, fmt.Errorf("%.40s: use a time such as 2026-12-24T14:00:00Z, a day such as 2026-12-24, or a duration before now such as 10m", humanize.Quote(text))
	}
	return Interval{at, at}, nil
}

// Changed returns the times of the changes that the restore reverts.
func (o *RestoreOptions) Changed(terms Terms) (Interval, error) {
	now := o.Requested
	if now.IsZero() {
		now = time.Now()
	}
	since, err := ParseTime(o.ChangedSince, now)
	if err != nil {
		return Interval{}, invalid(fmt.Errorf("%s %w", terms.ChangedSince, err))
	}
	until, err := ParseTime(o.ChangedUntil, now)
	if err != nil {
		return Interval{}, invalid(fmt.Errorf("%s %w", terms.ChangedUntil, err))
	}
	changed := Interval{since.Since, until.Until}
	switch {
	case changed.Since.After(now):
		return Interval{}, invalid(fmt.Errorf("%s is in the future: check its time zone", terms.ChangedSince))
	case !changed.contains(changed.Since):
		return Interval{}, invalid(fmt.Errorf("%s is before %s", terms.ChangedUntil, terms.ChangedSince))
	}
	return changed, nil
}

// keySelection selects the keys of a backup by name. It is safe for concurrent use.
type keySelection struct {
	prefix string

	mu    sync.Mutex
	found map[api.Key]bool // has an entry for each requested key; empty selects all
}

func newKeySelection(request api.RestoreRequest) *keySelection {
	s := &keySelection{prefix: request.Prefix, found: map[api.Key]bool{}}
	for _, key := range request.Keys {
		s.found[key] = false
	}
	return s
}

func (s *keySelection) includes(object api.Object) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, isRequested := s.found[object.Key]; isRequested {
		s.found[object.Key] = len(object.Values) > 0
		return true
	}
	return len(s.found) == 0 && strings.HasPrefix(string(object.Key), s.prefix)
}

// missing returns the quoted names of the requested keys that the backup has not had so far.
func (s *keySelection) missing() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(s.found)) {
		if !s.found[key] {
			names = append(names, humanize.Quote(string(key)))
		}
	}
	return names
}

// errUndated fails a key, because either guess could be wrong: it may have been deleted on purpose, or by
// the mistake that is being undone.
var errUndated = errors.New("it was deleted at an unknown time")

// isSpared reports whether the last change of a key is outside w.changed. It may fail with errUndated.
func (w *keyWriter) isSpared(ctx context.Context, current *api.Object) (bool, error) {
	if w.changed == (Interval{}) {
		return false, nil
	}
	if len(current.Values) > 0 {
		newest := slices.MaxFunc(current.Values, func(a, b api.Value) int { return a.Modified.Compare(b.Modified) })
		return !w.changed.contains(newest.Modified), nil
	}
	if w.changed.contains(w.savedAt) && w.changed.contains(w.now()) {
		return false, nil
	}

	deletedAt, err := w.readDeletionTime(ctx, current)
	if err == nil && deletedAt.IsZero() {
		return false, errUndated
	}
	return !w.changed.contains(deletedAt), err
}

// readDeletionTime returns the time of a key's newest tombstone, or zero if it has been garbage collected.
func (w *keyWriter) readDeletionTime(ctx context.Context, current *api.Object) (deletedAt time.Time, err error) {
	if current.Context == client.NoContext {
		return time.Time{}, nil
	}
	explanation, err := admin.Explain(ctx, w.client, w.bucket, string(current.Key))
	if err != nil {
		return time.Time{}, err
	}
	for _, replica := range explanation.Replicas {
		if replica.DeletedAt.After(deletedAt) {
			deletedAt = replica.DeletedAt
		}
	}
	return deletedAt, nil
}

func (w *keyWriter) keyName(key api.Key) string { return w.bucket + "/" + humanize.Quote(string(key)) }

// unselectedKeys describes the keys that the user may have expected. Errors and warnings must not name them,
// because a job shows those to users who may not read keys.
func (r *Restore) unselectedKeys() (failures []error) {
	if len(r.damagedFiles) == 0 && len(r.skippedBuckets) == 0 {
		for _, key := range r.keys.missing() {
			failures = append(failures, fmt.Errorf("key %s of %s is not in the backup", key, r.options.Bucket))
		}
	}
	return failures
}
