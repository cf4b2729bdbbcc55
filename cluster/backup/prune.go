package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/cluster/backup/store"
)

const (
	// minRetention is how long every backup is kept, so that one made before a migration outlasts the
	// discovery that the migration has failed.
	minRetention = 48 * time.Hour

	// copyMargin is how much newer than its manifest a file may seem, because the location was copied.
	copyMargin = 24 * time.Hour
)

// The reasons why a backup cannot be deleted.
var (
	ErrKept  = errors.New("the backup is kept")
	ErrInUse = errors.New("the location is in use")
)

// PruneResult is the result of Prune and Delete.
type PruneResult struct {
	Backups int   // number of removed backups
	Bytes   int64 // size of the removed data files

	// HeldBytes is the size of the data files that were kept only because a damaged or lost manifest may
	// need them.
	HeldBytes int64

	// Postponed means that no data files were removed, because another operation may need them.
	Postponed bool
}

// Prune removes the backups that the rules do not keep, and then the data files that no remaining backup
// needs. Without rules, it only cleans up after runs that have failed or died. It needs no free space.
//
// It spares the backups of other clusters, those younger than minRetention, and those with a hold. While a
// manifest is unreadable, it fails and removes nothing.
func (l *Location) Prune(ctx context.Context, rules Retention) (PruneResult, error) {
	var result PruneResult
	holds, err := listHolds(ctx, l.store)
	if err != nil {
		return result, err
	}
	if rules == nil && !l.hasLeftovers && !slices.ContainsFunc(holds, l.isDeadWriter) {
		return result, nil
	}
	// A clock may have been set since Claim. A full location cannot take the renewal, and is pruned anyway.
	if l.lease != nil && l.lease.renew(ctx) == nil {
		if err := l.readClock(ctx); err != nil {
			return result, err
		}
	}
	obsolete, err := l.selectObsolete(ctx, rules)
	if err != nil {
		return result, err
	}
	if err := l.checkStillOwner(ctx); err != nil {
		return result, err
	}
	for _, entry := range obsolete {
		err := l.removeUnlessHeld(ctx, entry)
		if errors.Is(err, ErrKept) || errors.Is(err, ErrInUse) {
			continue
		}
		if err != nil {
			return result, err
		}
		result.Backups++
	}
	err = l.removeUnneededFiles(ctx, &result)
	return result, err
}

// selectObsolete returns the cluster's backups that are old enough to be removed, and that no rule keeps.
func (l *Location) selectObsolete(ctx context.Context, rules Retention) (Catalog, error) {
	if rules == nil {
		return nil, nil
	}
	if err := l.refreshReadable(ctx); err != nil {
		return nil, err
	}
	if err := l.loadFindings(ctx); err != nil {
		return nil, err
	}
	own := slices.DeleteFunc(slices.Clone(l.inventory.catalog), func(entry CatalogEntry) bool {
		return entry.Backup == nil || !entry.Backup.BelongsTo(l.lineage)
	})
	// A damaged backup still has most of its keys, so it stays, but it must not displace a good one.
	undamaged := slices.DeleteFunc(own.IntactBackups(), func(b *Backup) bool { return l.findings.Backups[b.path()] })
	kept := rules.selectKept(own.IntactBackups())
	maps.Copy(kept, rules.selectKept(undamaged))

	return slices.DeleteFunc(own, func(entry CatalogEntry) bool {
		return kept[entry.Backup] || l.now().Sub(entry.modified) < minRetention
	}), nil
}

// refreshReadable refreshes the inventory, and fails if a manifest is unreadable.
func (l *Location) refreshReadable(ctx context.Context) error {
	if err := l.inventory.refresh(ctx, l.store); err != nil {
		return err
	}
	return l.inventory.catalog.CheckReadable()
}

// Delete removes the backup with an ID, and the data files that no other backup needs. The backup may be
// damaged, lost or from another cluster. It needs no free space, and fails with ErrNoBackup, ErrKept or ErrInUse.
func (l *Location) Delete(ctx context.Context, id string) (PruneResult, error) {
	var result PruneResult
	listed, err := listWithLost(ctx, l.store)
	if err != nil {
		return result, err
	}
	entry, err := findEntry(listed, id)
	if err != nil {
		return result, err
	}
	// The hold makes the next backup finish an interrupted deletion. A full location cannot take it.
	_ = l.announce(ctx)
	if err := l.prepareDeletion(ctx, entry); err != nil {
		return result, err
	}

	if err := l.removeUnlessHeld(ctx, entry); err != nil {
		return result, err
	}
	_ = l.announce(ctx) // it may fit in place of the manifest
	result.Backups = 1
	l.hasLeftovers = true
	err = l.removeUnneededFiles(ctx, &result)
	return result, err
}

// prepareDeletion fails unless a backup and its files can be removed now.
func (l *Location) prepareDeletion(ctx context.Context, entry CatalogEntry) error {
	if err := l.refreshReadable(ctx); err != nil {
		return err
	}
	holds, err := listHolds(ctx, l.store)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(holds, l.isLiveWriter) {
		return fmt.Errorf("%w: another backup or deletion is running, or has died less than %v ago", ErrInUse, holdTimeout)
	}
	// Unlike retention, an operator need not wait a day for a restore that has died, or for more backups after
	// the date until which this one was kept.
	err = l.removeHolds(ctx, holds, func(h hold) bool {
		isDeadRestore := h.kind == holdRestore && l.now().Sub(h.Modified) > holdTimeout
		isPastDate := h.kind == holdKeep && l.now().After(h.until)
		return h.backup.Equal(entry.Ended) && (isDeadRestore || isPastDate)
	})
	if err != nil {
		return err
	}
	return l.checkNotHeld(ctx, entry)
}

// checkNotHeld fails with ErrKept or ErrInUse if a backup has a hold.
func (l *Location) checkNotHeld(ctx context.Context, entry CatalogEntry) error {
	holds, err := listHolds(ctx, l.store)
	for _, h := range holds {
		if !h.backup.Equal(entry.Ended) || l.hasExpired(h) {
			continue
		}
		if h.kind == holdKeep {
			return fmt.Errorf("%w until %s", ErrKept, h.until.Format(time.RFC3339))
		}
		return fmt.Errorf("%w: a restore of this backup is running, or has died less than %v ago", ErrInUse, holdTimeout)
	}
	return err
}

// removeUnlessHeld removes a manifest unless its backup has a hold.
//
// A process that adds a hold checks afterward that the manifest exists, and this one checks after the
// removal that there is no hold. If both act at once, at least one of them therefore notices the other.
func (l *Location) removeUnlessHeld(ctx context.Context, entry CatalogEntry) error {
	if err := l.checkNotHeld(ctx, entry); err != nil {
		return err
	}
	if entry.Err != nil { // it is lost, so only its marker is left
		return removeManifest(ctx, l.store, entry.path)
	}
	content, err := l.store.Get(ctx, entry.path)
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := removeManifest(ctx, l.store, entry.path); err != nil {
		return err
	}
	heldErr := l.checkNotHeld(ctx, entry)
	if heldErr == nil {
		return nil
	}
	if err := putManifest(ctx, l.store, entry.path, content); err != nil {
		return fmt.Errorf("put back a manifest that may be in use: %w", err)
	}
	return heldErr
}

func (l *Location) isOwnHold(h hold) bool { return l.lease != nil && h.Name == l.lease.path }

func (l *Location) hasExpired(h hold) bool {
	switch {
	case l.isOwnHold(h):
		return false
	case h.kind == holdAbandoned, h.kind == holdJob && l.options.IsJob:
		return true
	case h.kind == holdKeep:
		// A clock that jumps ahead starts a scheduled backup at once, so an earlier run must confirm the date.
		return l.now().After(h.until) && l.inventory.previousBackupTime().After(h.until)
	case l.lease != nil && h.Modified.After(l.now().Add(restoreHoldTimeout)):
		return true // the store's clock was ahead, and a live process would have renewed it since
	}
	return l.now().After(h.expiry())
}

func (l *Location) isDeadWriter(h hold) bool { return h.isWriter() && l.hasExpired(h) }

func (l *Location) isLiveWriter(h hold) bool {
	return h.isWriter() && !l.hasExpired(h) && !l.isOwnHold(h)
}

// removeUnneededFiles removes the data files that no manifest refers to, and the holds that have expired.
//
// The order of its steps makes it safe however long it stalls between them. It first lists the files, then
// reads the manifests, and then confirms that no backup is running or has been published meanwhile. A backup
// that starts later builds on one of those manifests, and gives its own files new names.
func (l *Location) removeUnneededFiles(ctx context.Context, result *PruneResult) error {
	holds, err := listHolds(ctx, l.store)
	if err != nil {
		return err
	}
	result.Postponed = slices.ContainsFunc(holds, l.isLiveWriter)
	if result.Postponed {
		return nil
	}
	l.hasLeftovers = l.hasLeftovers || slices.ContainsFunc(holds, l.isDeadWriter)
	// A writer that has only stalled finds its hold gone, and fails. But without a hold of this operation, the
	// expired ones must stay until the end, as the only sign that there are files to remove.
	if l.lease != nil {
		if err := l.removeHolds(ctx, holds, l.hasExpired); err != nil {
			return err
		}
		holds = nil
	}

	stored, err := listDataFiles(ctx, l.store)
	if err != nil {
		return err
	}
	if err := l.refreshReadable(ctx); err != nil {
		return err
	}
	if len(l.inventory.catalog) == 0 && !l.hasLeftovers {
		return nil // the manifests are lost, or are still being copied here
	}
	result.Postponed, err = l.isUsedByOthers(ctx)
	if err != nil || result.Postponed {
		return err
	}

	var unneeded []store.File
	unneeded, result.HeldBytes = l.selectUnneeded(stored)
	if err := l.removeDataFiles(ctx, unneeded); err != nil {
		return err
	}
	for _, file := range unneeded {
		result.Bytes += file.Size
	}
	l.hasLeftovers = false
	return l.removeHolds(ctx, holds, l.hasExpired)
}

// isUsedByOthers reports whether another process may need files that the inventory does not know.
func (l *Location) isUsedByOthers(ctx context.Context) (bool, error) {
	holds, err := listHolds(ctx, l.store)
	if err != nil {
		return false, err
	}
	for _, h := range holds {
		isListed := slices.ContainsFunc(l.inventory.catalog, func(entry CatalogEntry) bool { return entry.Ended.Equal(h.backup) })
		if l.isLiveWriter(h) || h.kind == holdRestore && !isListed && !l.hasExpired(h) {
			return true, nil
		}
	}
	return l.inventory.hasMissedManifest(ctx, l.store)
}

// selectUnneeded returns the files that no backup needs. The references of a damaged or lost manifest are
// unknown, so all files that existed when it was written are held back.
func (l *Location) selectUnneeded(stored map[string]store.File) (unneeded []store.File, heldBytes int64) {
	var lastUnknown time.Time
	for _, entry := range slices.Concat(l.inventory.catalog, l.inventory.lost) {
		if entry.Backup == nil && entry.modified.After(lastUnknown) {
			lastUnknown = entry.modified
		}
	}
	needed := l.inventory.neededFiles()
	for path, file := range stored {
		if _, isNeeded := needed[path]; isNeeded {
			continue
		}
		if file.Modified.Before(lastUnknown.Add(copyMargin)) {
			heldBytes += file.Size
			continue
		}
		unneeded = append(unneeded, file)
	}
	return unneeded, heldBytes
}

func (l *Location) removeDataFiles(ctx context.Context, files []store.File) error {
	if len(files) == 0 {
		return nil
	}
	next := l.inventory.nextFence(l.options.Now())
	if l.hasLeftovers {
		next.number++ // the run that left them may yet publish a manifest with this number
	}
	// If the location is too full for the fence, that is written afterward. Stores report a lack of space in
	// too many ways to tell it from other errors.
	isFenced := next.write(ctx, l.store) == nil
	err := ForEachParallel(ctx, concurrency, files, func(file store.File) error { return l.store.Remove(ctx, file.Name) })
	if err != nil || isFenced {
		return err
	}
	if err := next.write(ctx, l.store); err != nil {
		return fmt.Errorf("the unneeded files were removed, but the location still takes no new ones: %w", err)
	}
	return nil
}
