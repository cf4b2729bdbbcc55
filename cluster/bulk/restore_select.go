package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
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
	return parseInterval(o.ChangedSince, o.ChangedUntil, now, terms.ChangedSince, terms.ChangedUntil)
}

// parseInterval parses the values of two options, which have the given names.
func parseInterval(sinceText, untilText string, now time.Time, sinceName, untilName string) (Interval, error) {
	since, err := ParseTime(sinceText, now)
	if err != nil {
		return Interval{}, invalid(fmt.Errorf("%s %w", sinceName, err))
	}
	until, err := ParseTime(untilText, now)
	if err != nil {
		return Interval{}, invalid(fmt.Errorf("%s %w", untilName, err))
	}
	changed := Interval{since.Since, until.Until}
	switch {
	case changed.Since.After(now):
		return Interval{}, invalid(fmt.Errorf("%s is in the future: check its time zone", sinceName))
	case !changed.contains(changed.Since):
		return Interval{}, invalid(fmt.Errorf("%s is before %s", untilName, sinceName))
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

// lastChange returns the time of a key's last write or delete, or zero if that has been garbage collected.
func lastChange(object *api.Object) time.Time {
	if len(object.Values) > 0 && object.Modified.IsZero() {
		return object.Values[0].Modified
	}
	return object.Modified
}

// readCurrent reads keys. Where isSpared needs the time of a delete that was garbage collected, it asks the history.
func (w *keyWriter) readCurrent(ctx context.Context, keys []string) iter.Seq2[*api.Object, error] {
	return func(yield func(*api.Object, error) bool) {
		canDate := w.changed != (Interval{}) && w.settings.KeepHistory != ""
		undated := map[string]*api.Object{}
		for current, err := range w.reader.getAll(ctx, w.client, w.bucket, keys) {
			if canDate && err == nil && lastChange(current).IsZero() {
				undated[string(current.Key)] = current
			} else if !yield(current, err) {
				return
			}
		}

		at := w.now()
		if w.settings.Consistency == api.Linearizable {
			at = at.Add(-5 * time.Second) // a later time could make the read wait, and such tombstones last for minutes
		}
		for past, err := range w.clientAt(at).GetAll(ctx, w.bucket, slices.Collect(maps.Keys(undated))) {
			current := undated[string(past.Key)]
			current.Modified = past.Modified
			if client.IsOutsideHistory(err) {
				err = nil // the key stays undated
			}
			if !yield(current, err) {
				return
			}
		}
	}
}

// isSpared reports whether the last change of a key is outside w.changed. It may fail with errUndated.
func (w *keyWriter) isSpared(ctx context.Context, current *api.Object) (bool, error) {
	changedAt := lastChange(current)
	switch {
	case w.changed == (Interval{}):
		return false, nil
	case changedAt.IsZero() && w.changed.contains(w.savedAt) && w.changed.contains(w.now()):
		return false, nil
	case changedAt.IsZero():
		return false, errUndated
	case w.changed.contains(changedAt):
		return false, nil
	}

	// In these buckets, the nodes delete what has expired. That must not protect a value that was given too short a TTL.
	deletesExpired := w.settings.Consistency == api.Linearizable || w.settings.Resolve == "merge"
	if !deletesExpired || len(current.Values) > 0 || w.settings.KeepHistory == "" {
		return true, nil
	}
	history, err := w.clientAt(time.Time{}).HistoryPage(ctx, w.bucket, string(current.Key), 2, "")
	if err != nil || len(history.Versions) < 2 {
		return true, err
	}
	last := history.Versions[0]
	previous := history.Versions[1]
	hasOnlyExpired := last.Deleted && !previous.ExpiredAt.IsZero() && !previous.ExpiredAt.After(last.Modified)
	return !hasOnlyExpired || !w.changed.contains(previous.Modified), nil
}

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
