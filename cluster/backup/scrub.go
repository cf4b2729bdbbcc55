package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
)

const (
	scrubPath = stateDir + "/rondo-scrub.json"

	// scrubPeriod is the time in which regular backups verify every file. It leaves a day for a backup that
	// is late, so that damage is found within a week.
	scrubPeriod = 6 * 24 * time.Hour

	// minScrubBytes is how much each backup verifies at least. That covers a small location every time.
	minScrubBytes = 8 << 20

	// rereadDelay is how long a file must stay unreadable before it is reported. The report tells an operator
	// to delete backups, so a brief fault must not cause it.
	rereadDelay = 5 * time.Second
)

var errWrongSize = errors.New("its size has changed")

// scrubRecord is what the last Scrub has left for the next one, for listings and for monitoring.
type scrubRecord struct {
	Began time.Time `json:"began"` // by the store's clock

	// The files are placed on a circle by their hashes. Cursor is where the next Scrub continues.
	Cursor uint64 `json:"cursor"`

	Files   map[string]bool `json:"damaged_files,omitempty"`   // by path
	Backups map[string]bool `json:"damaged_backups,omitempty"` // by the paths of their manifests
}

// readScrubRecord returns the zero record if there is no usable one, which makes Scrub verify everything.
func readScrubRecord(ctx context.Context, s store.Store) (*scrubRecord, error) {
	record, err := readRecord[scrubRecord](ctx, s, scrubPath)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return nil, err
	}
	return cmp.Or(record, &scrubRecord{}), nil
}

func (l *Location) loadFindings(ctx context.Context) (err error) {
	if l.findings == nil {
		l.findings, err = readScrubRecord(ctx, l.store)
	}
	return err
}

// ScrubResult is the result of Scrub.
type ScrubResult struct {
	Manifests    []*FileError // the damaged manifests
	NewlyDamaged []*FileError // the data files whose damage was not known before
	Backups      []string     // IDs of all backups that cannot be restored completely, oldest first
	Lost         []string     // IDs of the backups whose manifests have vanished, oldest first
}

// Scrub checks that the files of all backups exist, and verifies the checksums of a rotating share of them.
// That needs no private key. It records the damaged and unreadable files, and no later backup reuses them.
// Claim must have succeeded.
func (l *Location) Scrub(ctx context.Context) (ScrubResult, error) {
	var result ScrubResult
	if err := l.refreshReadable(ctx); err != nil {
		return result, err
	}
	if err := l.loadFindings(ctx); err != nil {
		return result, err
	}
	result.Manifests = l.inventory.catalog.ManifestErrors()
	for _, entry := range l.inventory.lost {
		result.Lost = append(result.Lost, entry.ID())
	}
	next := &scrubRecord{Began: l.now().UTC(), Files: map[string]bool{}, Backups: map[string]bool{}}
	files := slices.Collect(maps.Values(l.inventory.neededFiles()))
	var share map[File]bool
	share, next.Cursor = l.findings.nextShare(files, next.Began, cmp.Or(l.options.MinScrubBytes, minScrubBytes))

	damaged, err := l.findDamage(ctx, files, share)
	if err != nil {
		return result, err
	}
	for _, fileErr := range damaged {
		next.Files[fileErr.File] = true
		if !l.findings.Files[fileErr.File] {
			result.NewlyDamaged = append(result.NewlyDamaged, fileErr)
		}
	}
	for _, entry := range l.inventory.catalog {
		isAffected := slices.ContainsFunc(damaged, func(e *FileError) bool { return l.inventory.restoreNeeds(entry, e.File) })
		if isAffected || entry.Err != nil {
			next.Backups[entry.path] = true
			result.Backups = append(result.Backups, entry.ID())
		}
	}
	l.findings = next
	if err := l.addMissingMarkers(ctx); err != nil {
		return result, err
	}
	return result, writeRecord(ctx, l.store, scrubPath, next)
}

// nextShare returns the files that are due at a time, and the cursor that follows them. It sorts files.
func (r *scrubRecord) nextShare(files []File, now time.Time, minBytes int64) (share map[File]bool, cursor uint64) {
	// The next backups are assumed to be as far apart as the last two.
	runsPerPeriod := time.Duration(1)
	if elapsed := now.Sub(r.Began); elapsed > -time.Minute { // the store's clock may count whole seconds
		runsPerPeriod = max(1, scrubPeriod/max(elapsed, time.Second))
	}
	arc := math.MaxUint64 / uint64(runsPerPeriod)

	distance := func(file File) uint64 { return xxhash.Sum64String(file.Name) - r.Cursor }
	slices.SortFunc(files, func(a, b File) int { return cmp.Compare(distance(a), distance(b)) })
	share = map[File]bool{}
	var size int64
	for _, file := range files {
		if distance(file) > arc && size >= minBytes {
			return share, r.Cursor + distance(file)
		}
		share[file] = true
		size += file.Size
	}
	return share, r.Cursor
}

// findDamage checks the sizes of all files. It reads those in share, and those that were damaged before,
// which an operator may have replaced with good copies.
func (l *Location) findDamage(ctx context.Context, files []File, share map[File]bool) ([]*FileError, error) {
	stored, err := listDataFiles(ctx, l.store)
	if err != nil {
		return nil, err
	}
	var damaged []*FileError
	var toRead []File
	for _, file := range files {
		listed, exists := stored[file.path()]
		switch {
		case !exists:
			damaged = append(damaged, &FileError{File: file.path(), Err: errMissing})
		case listed.Size != file.Size:
			damaged = append(damaged, &FileError{File: file.path(), Err: errWrongSize})
		case share[file] || l.findings.Files[file.path()]:
			toRead = append(toRead, file)
		}
	}

	failed, err := l.verifyFiles(ctx, toRead)
	if err != nil {
		return nil, err
	}
	var toReread []File
	for file, fileErr := range failed {
		if fileErr.IsUnreadable() && !l.findings.Files[file.path()] {
			toReread = append(toReread, file)
		} else {
			damaged = append(damaged, fileErr)
		}
	}
	if len(toReread) == 0 {
		return damaged, nil
	}
	if err := pacing.Sleep(ctx, rereadDelay); err != nil {
		return nil, err
	}
	failed, err = l.verifyFiles(ctx, toReread)
	return slices.AppendSeq(damaged, maps.Values(failed)), err
}

// verifyFiles reads files, and returns the errors of those that are damaged or unreadable.
func (l *Location) verifyFiles(ctx context.Context, files []File) (map[File]*FileError, error) {
	failed := map[File]*FileError{}
	var mu sync.Mutex // guards failed
	stage := budget.NewStage("backup_memory", rangeMemory)
	err := ForEachParallel(ctx, concurrency, files, func(file File) error {
		memory := stage.NewGrant("")
		defer memory.Release()
		if err := memory.Add(ctx, file.Size); err != nil {
			return err
		}
		_, err := readVerified(ctx, l.store, file)
		l.VerifiedBytes.Add(file.Size)
		if err == nil {
			return nil
		}
		// Stores report a bad file in too many ways to tell it from an outage by the error. Another file
		// shows which it is. Otherwise one old file could fail all later backups.
		if _, err := l.store.Get(ctx, ownerPath); err != nil {
			return err
		}
		if !errors.As(err, new(*FileError)) {
			_, err = readVerified(ctx, l.store, file) // an outage may have ended just now
		}
		if err == nil {
			return nil
		}
		fileErr, isClassified := errors.AsType[*FileError](err)
		if !isClassified {
			fileErr = &FileError{File: file.path(), Err: fmt.Errorf("%w: %w", store.ErrUnreadable, err)}
		}
		mu.Lock()
		defer mu.Unlock()
		failed[file] = fileErr
		return nil
	})
	return failed, err
}
