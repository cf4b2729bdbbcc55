package history

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/atomicfile"
	"github.com/rondodb/rondo/internal/humanize"
)

const (
	// maxEvents is how many events a node keeps.
	maxEvents = 1000
	// fileName is in the data directory. Each line is an entry; a later one replaces an earlier one
	// with the same number.
	fileName = "events.jsonl"
	// maxLine is the length of a line in bytes. With it the file has at most 2*maxEvents lines.
	maxLine = 4 << 10
	// maxText is the length of a text in an event, in bytes.
	maxText = 500
)

// numberedEvent is an event with the number that this node gave it.
type numberedEvent struct {
	Number uint64 `json:"n"`
	api.Event
}

// eventLog keeps the latest events in memory and, after open, in a file. A crash or a damaged file
// loses only the events that were not written or cannot be read. It is safe for concurrent use.
type eventLog struct {
	checkDir func() error // Config.CheckDir; set before open

	mu         sync.Mutex      // guards the next three fields
	entries    []numberedEvent // sorted by number
	dirty      []uint64        // numbers of the entries that are not in the file yet
	lastNumber uint64

	fileMu       sync.Mutex // guards the file and the fields below; taken before mu
	path         string     // "" until open
	lines        int        // entries in the file, including superseded ones
	needsRewrite bool       // the next flush replaces the file instead of appending to it
}

// add keeps an event.
func (l *eventLog) add(e api.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.append(e)
}

func (l *eventLog) append(e api.Event) {
	e.Detail, e.User = humanize.Abbreviate(e.Detail, maxText), humanize.Abbreviate(e.User, maxText)
	l.lastNumber++
	l.entries = trimEvents(append(l.entries, numberedEvent{l.lastNumber, e}))
	l.dirty = append(l.dirty, l.lastNumber)
	if len(l.dirty) > 2*maxEvents { // the log is not being flushed
		l.dirty = slices.Delete(l.dirty, 0, len(l.dirty)-maxEvents)
	}
}

// trimEvents reduces entries to maxEvents by dropping the oldest events of the most common kind and
// user, so that frequent events do not displace rare ones, nor one user's actions those of another.
func trimEvents(entries []numberedEvent) []numberedEvent {
	type source struct{ kind, user string }
	for len(entries) > maxEvents {
		counts := map[source]int{}
		var common source
		for _, e := range entries {
			from := source{e.Kind, e.User}
			counts[from]++
			if counts[from] > counts[common] {
				common = from
			}
		}
		oldest := slices.IndexFunc(entries, func(e numberedEvent) bool { return source{e.Kind, e.User} == common })
		entries = slices.Delete(entries, oldest, oldest+1)
	}
	return entries
}

// addOrCoalesce adds an event, or increments the count of a matching event from the last minute. A
// script that changes a thousand buckets thus produces one event.
func (l *eventLog) addOrCoalesce(e api.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := len(l.entries) - 1; i >= 0 && i >= len(l.entries)-10; i-- {
		old := &l.entries[i]
		if mustPrecede(&old.Event, &e) {
			break
		}
		if old.Kind == e.Kind && old.User == e.User && old.Action == e.Action &&
			e.At.Sub(old.At).Abs() < time.Minute { // the clock may have been set back
			old.Count++
			addTargets(&old.Event, e.Detail)
			if !slices.Contains(l.dirty, old.Number) {
				l.dirty = append(l.dirty, old.Number)
			}
			return
		}
	}
	e.Count = 1
	l.append(e)
}

// mustPrecede reports whether two events are different actions on the same target. If the later one were
// combined with an event before the other, the history would show the wrong last change.
func mustPrecede(earlier, later *api.Event) bool {
	areActions := earlier.Kind == operatorAction && later.Kind == operatorAction
	sameTarget := later.Detail != "" && (earlier.Detail == later.Detail || slices.Contains(earlier.MoreTargets, later.Detail))
	return areActions && sameTarget && earlier.Action != later.Action
}

// maxTargets is how many targets of an action an event lists by name.
const maxTargets = 3

// addTargets adds targets to an action's event, without duplicates and up to maxTargets.
func addTargets(e *api.Event, targets ...string) {
	for _, target := range targets {
		target = humanize.Abbreviate(target, maxText)
		if target != e.Detail && len(e.MoreTargets) < maxTargets &&
			!slices.Contains(e.MoreTargets, target) {
			e.MoreTargets = append(e.MoreTargets, target)
		}
	}
}

// isEmpty reports whether there are no events.
func (l *eventLog) isEmpty() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.entries) == 0
}

// since returns up to limit events at or after from, newest first. An event with a future
// timestamp, recorded while the clock was wrong, takes the timestamp of its successor.
func (l *eventLog) since(from time.Time, limit int) (events []api.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now().Round(0) // compare wall clock times, not monotonic ones
	next := now
	for _, e := range slices.Backward(l.entries) {
		e.At = e.At.Round(0)
		if e.At.After(now) {
			e.At = next
		}
		next = e.At
		if !e.At.Before(from) {
			events = append(events, e.Event)
		}
	}
	slices.Reverse(events)
	slices.SortStableFunc(events, newestFirst)
	return events[:min(limit, len(events))]
}

func newestFirst(a, b api.Event) int { return b.At.Compare(a.At) }

// open loads the events of earlier runs, and directs later flushes to the same file. If the file
// cannot be read, open returns the error, and the next flush replaces the file.
func (l *eventLog) open(dir string) error {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	l.path = filepath.Join(dir, fileName)
	old, err := readEventFile(l.path)
	l.mu.Lock()
	defer l.mu.Unlock()
	first := uint64(0)
	if len(old) > 0 {
		first = old[len(old)-1].Number
	}
	for i := range l.entries { // renumber the events recorded before open
		l.entries[i].Number += first
	}
	for i := range l.dirty {
		l.dirty[i] += first
	}
	l.lastNumber += first
	l.entries = trimEvents(append(old, l.entries...))
	l.needsRewrite = true // to drop damaged and superseded lines
	return err
}

// readEventFile returns the entries of a file, sorted by number. It skips lines that are not valid
// entries, and treats a missing file as empty.
func readEventFile(path string) ([]numberedEvent, error) {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the events of earlier runs: %w", err)
	}
	defer file.Close()

	info, err := file.Stat()
	switch {
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", path, err)
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("read %s: not a regular file", path)
	case info.Size() > 2*maxEvents*maxLine:
		return nil, fmt.Errorf("read %s: the file is too large", path)
	}
	content, err := io.ReadAll(file)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}

	byNumber := map[uint64]numberedEvent{}
	for line := range bytes.Lines(content) {
		var e struct {
			numberedEvent
			Also []string `json:"also"` // the name of more_targets in older files
		}
		if json.Unmarshal(bytes.Trim(line, "\x00\n"), &e) != nil {
			continue
		}
		if e.Number > 0 && e.Number < 1<<50 && e.Kind != "" {
			e.MoreTargets = append(e.MoreTargets, e.Also...)
			byNumber[e.Number] = e.numberedEvent
		}
	}
	return slices.SortedFunc(maps.Values(byNumber), func(a, b numberedEvent) int { return cmp.Compare(a.Number, b.Number) }), nil
}

// flush writes the dirty entries. A crash during it leaves at most one torn line.
func (l *eventLog) flush() error {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	l.mu.Lock()
	if l.path == "" || len(l.dirty) == 0 && !l.needsRewrite {
		l.mu.Unlock()
		return nil
	}
	rewrite := l.needsRewrite || l.lines+len(l.dirty) > 2*maxEvents
	var b []byte
	count := 0
	for _, e := range l.entries {
		if !rewrite && !slices.Contains(l.dirty, e.Number) {
			continue
		}
		line, err := json.Marshal(e)
		if err != nil {
			l.mu.Unlock()
			return fmt.Errorf("encode an event: %w", err)
		}
		// Start with a line break, because the last line of the file may be torn.
		b = append(append(append(b, '\n'), line...), '\n')
		count++
	}
	written := l.dirty
	l.dirty = nil
	l.mu.Unlock()
	err := l.write(b, rewrite)
	if err != nil {
		l.mu.Lock()
		l.dirty = append(written, l.dirty...)
		l.mu.Unlock()
		l.needsRewrite = true
		return fmt.Errorf("keep events: %w", err)
	}
	l.lines += count
	if rewrite {
		l.lines = count
		l.needsRewrite = false
	}
	return nil
}

// write appends lines to the file, or atomically replaces the file with them.
func (l *eventLog) write(lines []byte, rewrite bool) error {
	if l.checkDir != nil {
		if err := l.checkDir(); err != nil {
			return err
		}
	}
	if rewrite {
		return atomicfile.Write(l.path, func(file *os.File) error {
			_, err := file.Write(lines)
			return err
		})
	}
	file, err := os.OpenFile(l.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	if _, err := file.Write(lines); err != nil {
		return errors.Join(err, file.Close())
	}
	return errors.Join(file.Sync(), file.Close())
}
