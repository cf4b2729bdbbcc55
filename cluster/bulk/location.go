package bulk

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/humanize"
)

// Lineage returns the lineage of the cluster, as one node knows it.
func (e Engine) Lineage(ctx context.Context) (*api.Lineage, error) {
	return admin.Lineage(ctx, e.Client)
}

// advanceLineage is a backup.LineageFunc. It requires read access to all buckets, so it also proves that the
// user's permissions hide nothing from a backup.
func (e Engine) advanceLineage(ctx context.Context) (*api.Lineage, error) {
	lineage, err := admin.AdvanceLineage(ctx, e.Client)
	if !client.IsTemporary(err) || isNoResponse(err) {
		return lineage, err
	}
	// An emergency backup must work without a majority of the members. The last mark serves too, except that
	// a clone may share it. Any user can read that mark, so another request checks the permissions.
	if _, err := admin.RecordBackupTime(ctx, e.Client, nil); err != nil {
		return nil, err
	}
	return e.Lineage(ctx)
}

// openLocation opens a store for changes. With force, the engine needs no client unless it makes a backup.
func (e Engine) openLocation(ctx context.Context, s store.Store, force bool) (*backup.Location, error) {
	options := backup.LocationOptions{Force: force, IsJob: e.IsJob, MinScrubBytes: e.MinScrubBytes, Now: e.Now}
	if e.Client != nil {
		options.Lineage = e.advanceLineage
	}
	return backup.OpenLocation(ctx, s, options)
}

func (e Engine) closeLocation(ctx context.Context, location *backup.Location) {
	if err := location.Close(ctx); err != nil {
		e.warnf("cannot remove a temporary file from the location: %v", err)
	}
}

// DeleteBackup removes the backup with an ID, and the files that no other backup needs. force allows that in
// the location of another cluster, and then the engine needs no client.
func (e Engine) DeleteBackup(ctx context.Context, s store.Store, id string, force bool) (backup.PruneResult, error) {
	location, err := e.openLocation(ctx, s, force)
	if err != nil {
		return backup.PruneResult{}, e.changeError(err)
	}
	defer e.closeLocation(ctx, location)

	deleted, err := location.Delete(ctx, id)
	if err != nil && deleted.Backups > 0 {
		return deleted, withAdvice(fmt.Errorf("the backup is deleted, but the cleanup has failed: %w", err), "a later backup or deletion finishes it")
	}
	e.warnOfRemainingFiles(deleted)
	return deleted, e.changeError(err)
}

// KeepBackup protects the backup with an ID from retention and deletion until a time. The zero time ends
// that protection. force is as for DeleteBackup.
func (e Engine) KeepBackup(ctx context.Context, s store.Store, id string, until time.Time, force bool) error {
	location, err := e.openLocation(ctx, s, force)
	if err != nil {
		return e.changeError(err)
	}
	defer e.closeLocation(ctx, location)
	return e.changeError(location.Keep(ctx, id, until))
}

// changeError adds advice to an error of DeleteBackup or KeepBackup, which may be nil.
func (e Engine) changeError(err error) error {
	switch {
	case errors.Is(err, backup.ErrNoBackup):
		return notFound(err, "use an ID from "+e.Terms.ListBackups)
	case errors.Is(err, backup.ErrNotOwner):
		return withAdvice(err, "do this in that cluster or, if it is no longer in use, add "+e.Terms.Force)
	case errors.Is(err, backup.ErrKept):
		return withAdvice(err, "first release it with "+e.Terms.ReleaseBackup)
	case errors.Is(err, backup.ErrInUse):
		return withAdvice(err, "try again later")
	case errors.Is(err, store.ErrUnreadable):
		return withAdvice(err, unreadableAdvice+"; if the file is lost, move it away")
	}
	return err
}

func (e Engine) warnOfRemainingFiles(pruned backup.PruneResult) {
	if pruned.HeldBytes > 0 {
		e.warnf("keeping %s of old files that a damaged or lost manifest may need; put back a good copy, delete a damaged backup with %s, or accept a loss with %s", humanize.Bytes(pruned.HeldBytes), e.Terms.DeleteBackup, e.Terms.ForceBackup)
	}
	if pruned.Postponed {
		e.notef("unneeded files are left for a later backup to remove, because another run is using the location, or has just died")
	}
}

// holdBackup keeps the backup from being removed until release is called. A restore must also work from a
// location that is read-only or full, so it only warns if that is not possible.
func (r *Restore) holdBackup(ctx context.Context) (release func(), err error) {
	lease, err := r.reader.Hold(ctx)
	if errors.Is(err, backup.ErrNoBackup) {
		return nil, r.engine.changeError(err)
	}
	if err != nil {
		r.engine.warnf("cannot protect this backup from retention while it is restored; if it may expire meanwhile, have the cluster that made it keep it until a date: %v", err)
		return func() {}, nil
	}
	return func() {
		if err := lease.Release(ctx); err != nil {
			r.engine.warnf("cannot remove a temporary file from the location: %v", err)
		}
	}, nil
}
