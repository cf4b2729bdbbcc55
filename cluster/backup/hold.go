package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/pacing"
)

const (
	// A running process rewrites its hold every holdRenewal. After holdTimeout, it is presumed dead.
	holdRenewal = time.Minute
	holdTimeout = 10 * time.Minute

	// restoreHoldTimeout is how long retention waits for a restore that has stalled. Unlike a backup, it
	// could not start again once its files are gone.
	restoreHoldTimeout = 24 * time.Hour

	// cleanupGrace is how long an operation may keep removing its own files after it was cancelled.
	cleanupGrace = 5 * time.Second
)

// holdKind says what a hold protects. It is the first part of its name.
type holdKind string

const (
	holdJob       holdKind = "job"       // the unpublished files of a job; a cluster runs one job at a time
	holdCommand   holdKind = "command"   // the unpublished files of a command
	holdAbandoned holdKind = "abandoned" // nothing: a run has ended, and left files for pruning to remove
	holdRestore   holdKind = "restore"   // a backup that is being restored
	holdKeep      holdKind = "keep"      // a backup that an operator keeps until a date
)

// holdName matches KIND_RANDOM, KIND_BACKUP_RANDOM and keep_BACKUP_UNTIL.
var holdName = regexp.MustCompile(`^holds/rondo-(job|command|abandoned|restore|keep)_(?:([-0-9T]{19}Z)_)?([-0-9A-Z]{20,})$`)

// holdContent is never read: the name of a hold says everything, so damage cannot release it.
var holdContent = []byte("This file protects other files from being pruned by Rondo.\n")

// hold is a file that keeps other files from being pruned.
type hold struct {
	store.File
	kind   holdKind
	backup time.Time // Backup.Ended; for a writer, zero unless it reserves that time
	until  time.Time // for holdKeep
}

func holdPath(kind holdKind, parts ...string) string {
	path := holdDir + "/rondo-" + string(kind)
	for _, part := range parts {
		path += "_" + part
	}
	return path
}

func keepHoldPath(ended, until time.Time) string {
	return holdPath(holdKeep, formatFileTime(ended), formatFileTime(until))
}

func parseHold(file store.File) (hold, bool) {
	match := holdName.FindStringSubmatch(file.Name)
	if match == nil {
		return hold{}, false
	}
	h := hold{File: file, kind: holdKind(match[1])}
	if h.isWriter() && match[2] == "" {
		return h, true
	}
	var err error
	h.backup, err = time.Parse(manifestTimeFormat, match[2])
	if err == nil && h.kind == holdKeep {
		h.until, err = time.Parse(manifestTimeFormat, match[3])
	}
	return h, err == nil
}

func listHolds(ctx context.Context, s store.Store) ([]hold, error) {
	files, err := s.List(ctx, holdDir)
	if err != nil {
		return nil, err
	}
	var holds []hold
	for _, file := range files {
		if h, ok := parseHold(file); ok {
			holds = append(holds, h)
		}
	}
	return holds, nil
}

func (h hold) isWriter() bool { return h.kind != holdRestore && h.kind != holdKeep }

// expiry returns when the hold of a process ends unless it is renewed, by the store's clock.
func (h hold) expiry() time.Time {
	if h.kind == holdRestore {
		return h.Modified.Add(restoreHoldTimeout)
	}
	return h.Modified.Add(holdTimeout)
}

// keptUntil returns the date until which an operator keeps a backup, or the zero time.
func keptUntil(holds []hold, ended time.Time) (until time.Time) {
	for _, h := range holds {
		if h.backup.Equal(ended) && h.until.After(until) {
			until = h.until
		}
	}
	return until
}

// Lease is a hold that this process keeps renewing. It must be released.
type Lease struct {
	store   store.Store
	path    string
	cancel  context.CancelFunc
	renewer sync.WaitGroup
}

var errLeaseExpired = fmt.Errorf("another run has taken this one for dead, and may have removed its files: it was replaced, or has stalled for %v", holdTimeout)

// acquireLease writes a hold, and renews it until ctx ends or the lease is released.
func acquireLease(ctx context.Context, s store.Store, path string) (*Lease, error) {
	if err := s.Put(ctx, path, holdContent); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	l := &Lease{store: s, path: path, cancel: cancel}
	l.renewer.Go(func() {
		for pacing.Sleep(ctx, holdRenewal) == nil {
			_ = l.renew(ctx) // errors matter only if they last until the hold expires, and then check reports that
		}
	})
	return l, nil
}

// renew writes the hold again, unless it was removed.
func (l *Lease) renew(ctx context.Context) error {
	if err := l.check(ctx); err != nil {
		return err
	}
	return l.store.Put(ctx, l.path, holdContent)
}

// check fails with errLeaseExpired if another process has removed the hold.
func (l *Lease) check(ctx context.Context) error {
	_, err := l.store.Get(ctx, l.path)
	if errors.Is(err, store.ErrNotFound) {
		return errLeaseExpired
	}
	return err
}

func (l *Lease) stopRenewing() {
	l.cancel()
	l.renewer.Wait()
}

// Release removes the hold, even if ctx has ended. If that fails, the hold expires by itself.
func (l *Lease) Release(ctx context.Context) error {
	l.stopRenewing()
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	return l.store.Remove(ctx, l.path)
}

// cleanupContext returns a context that ends cleanupGrace after ctx.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	cleanupCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cleanupGrace, cancel) })
	return cleanupCtx, func() {
		stop()
		cancel()
	}
}

// ErrNoBackup means that a location has no backup with the given ID.
var ErrNoBackup = errors.New("there is no such backup")

// Hold protects the backup from retention and deletion while it is being read. It needs write access to
// the location, but not its ownership. It fails with ErrNoBackup if the backup has just been removed.
func (r *Reader) Hold(ctx context.Context) (*Lease, error) {
	lease, err := acquireLease(ctx, r.store, holdPath(holdRestore, formatFileTime(r.backup.Ended), rand.Text()))
	if err != nil {
		return nil, err
	}
	if _, err := findManifest(ctx, r.store, r.backup.Name()); err != nil {
		return nil, errors.Join(err, lease.Release(ctx))
	}
	return lease, nil
}

// reserveEndTime keeps other writers from giving a backup the same ID, until the lease is released. It returns
// nil if the ID is taken. Of two writers that try at once, at least one sees the other.
func (l *Location) reserveEndTime(ctx context.Context, ended time.Time) (*Lease, error) {
	lease, err := acquireLease(ctx, l.store, holdPath(l.writerKind(), formatFileTime(ended), rand.Text()))
	if err != nil {
		return nil, err
	}
	holds, holdsErr := listHolds(ctx, l.store)
	manifests, _, manifestsErr := listManifests(ctx, l.store)
	isReserved := slices.ContainsFunc(holds, func(h hold) bool { return h.backup.Equal(ended) && h.Name != lease.path })
	exists := slices.ContainsFunc(manifests, func(entry CatalogEntry) bool { return entry.Ended.Equal(ended) })
	if err := errors.Join(holdsErr, manifestsErr); err != nil || isReserved || exists {
		return nil, errors.Join(err, lease.Release(ctx))
	}
	return lease, nil
}

// findManifest returns the unread entry of the backup with an ID, or ErrNoBackup.
func findManifest(ctx context.Context, s store.Store, id string) (CatalogEntry, error) {
	listed, _, err := listManifests(ctx, s)
	if err != nil {
		return CatalogEntry{}, err
	}
	return findEntry(listed, id)
}

func findEntry(listed []CatalogEntry, id string) (CatalogEntry, error) {
	for _, entry := range slices.Backward(listed) {
		if entry.ID() == id {
			return entry, nil
		}
	}
	return CatalogEntry{}, fmt.Errorf("%w: %.40q", ErrNoBackup, id)
}

// Keep protects the backup with an ID from retention and deletion until a time. That replaces any earlier
// date, and the zero time only removes it.
func (l *Location) Keep(ctx context.Context, id string, until time.Time) error {
	entry, err := findManifest(ctx, l.store, id)
	if err != nil {
		return err
	}
	earlier, err := listHolds(ctx, l.store)
	if err != nil {
		return err
	}
	path := keepHoldPath(entry.Ended, until)
	if !until.IsZero() {
		if err := l.store.Put(ctx, path, holdContent); err != nil {
			return err
		}
	}
	err = l.removeHolds(ctx, earlier, func(h hold) bool {
		return h.kind == holdKeep && h.backup.Equal(entry.Ended) && h.Name != path
	})
	if err != nil {
		return err
	}
	_, err = findManifest(ctx, l.store, id) // see removeUnlessHeld
	return err
}

func (l *Location) removeHolds(ctx context.Context, holds []hold, isSelected func(hold) bool) error {
	for _, h := range holds {
		if !isSelected(h) {
			continue
		}
		if err := l.store.Remove(ctx, h.Name); err != nil {
			return err
		}
	}
	return nil
}
