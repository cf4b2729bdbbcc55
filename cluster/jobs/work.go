package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/quorum/request"
)

// work does the job, until it is done or ctx ends.
func (r *runner) work(ctx context.Context) result {
	config := &r.manager.config
	engine := bulk.Engine{Client: config.Client(), Terms: bulk.APITerms, IsJob: true, InNode: true, Warn: r.warn, Note: r.warn, Pace: config.Pace, Now: config.Now}
	switch r.job.Kind {
	case api.JobRestore:
		return r.restore(ctx, engine)
	case api.JobUndo:
		return r.undo(ctx, engine)
	case api.JobDeletion:
		return r.deleteBackup(ctx, engine)
	}
	return r.backUp(ctx, engine)
}

func (r *runner) backUp(ctx context.Context, engine bulk.Engine) result {
	m := r.manager
	options := r.job.BackupRequest
	s, err := m.state()
	if err != nil {
		return result{err: err}
	}
	if err := s.checkRestoresComplete(); err != nil && !options.Force {
		return result{err: err}
	}
	var keepUntil time.Time
	if options.KeepUntil != "" {
		keepUntil, err = time.Parse(time.RFC3339, options.KeepUntil)
		if err != nil {
			return result{err: err}
		}
	}

	engine.MinScrubBytes = m.config.MinScrubBytes
	operation := engine.NewBackup(m.location, bulk.BackupOptions{
		Keep:          m.config.Keep,
		Recipients:    m.config.Recipients,
		Users:         m.config.Users,
		Consistent:    options.Consistent,
		KeepUntil:     keepUntil,
		Force:         options.Force,
		MayPrune:      r.mayPrune,
		CheckLocation: r.checkShared,
	})
	r.trackProgress(func() api.JobProgress {
		progress := operation.Progress()
		return api.JobProgress{Keys: progress.Keys, Bytes: progress.Bytes, StoredBytes: progress.WrittenBytes, VerifiedBytes: progress.VerifiedBytes}
	})
	done, err := operation.Run(ctx)
	if done.Backup != nil || operation.Progress() != (bulk.BackupProgress{}) { // otherwise the location may hang
		r.updateLocationHealth(ctx)
	}
	if done.Backup == nil {
		return result{pruned: done.Pruned, err: err}
	}
	if err != nil { // the next backup prunes again
		r.warn(describe(err))
	}
	return result{backup: done.Backup, pruned: done.Pruned}
}

func (r *runner) deleteBackup(ctx context.Context, engine bulk.Engine) result {
	// A deletion removes all files without a manifest, as pruning does; see mayPrune.
	location, err := r.observeLocation(ctx)
	if err != nil {
		return result{err: err}
	}
	if location.LostID != "" && !r.job.ForceDeletion {
		return result{err: fmt.Errorf("the location has lost the backup %s, and a deletion would also remove what is left of that: put its files back first, or add %s", location.LostID, engine.Terms.Force)}
	}

	defer r.updateLocationHealth(ctx)
	deleted, err := engine.DeleteBackup(ctx, r.manager.location, r.job.Backup, r.job.ForceDeletion)
	return result{pruned: deleted, err: err}
}

func (r *runner) restore(ctx context.Context, engine bulk.Engine) result {
	options := bulk.RestoreOptions{RestoreRequest: r.job.RestoreRequest, Requested: r.job.Started}
	if requested := r.manager.requested.Load(); requested != nil && requested.ID == r.job.ID {
		options.RestoreRequest = requested.RestoreRequest
	}
	var wouldRestore nameList
	options.OnDryRun = wouldRestore.add
	operation, chosen, err := r.manager.prepareRestore(ctx, engine, r.job.Backup, options)
	if err != nil {
		return result{err: err}
	}
	r.trackProgress(func() api.JobProgress {
		progress := progressOf(operation.Progress())
		if options.Bucket == "" {
			progress.TotalKeys = chosen.Keys
		}
		return progress
	})

	done, err := operation.Run(ctx)
	if done.Keys.Skipped > 0 {
		r.warn(fmt.Sprintf(`skipped %s with different values; use "overwrite":true to revert them`, humanize.Plural(done.Keys.Skipped, "key")))
	}
	for _, name := range done.CreatedUsers {
		r.manager.config.Logger.Info("job has restored a user", "job", r.job.ID, "user", name, "dry_run", options.DryRun)
	}
	return result{createdUsers: done.CreatedUsers, wouldRestore: wouldRestore.abridged(), failures: done.Failures, err: err}
}

func (r *runner) undo(ctx context.Context, engine bulk.Engine) result {
	var wouldRestore, spared nameList
	options := r.job.undoOptions()
	options.OnDryRun = wouldRestore.add
	options.OnSpared = spared.add
	operation, err := engine.NewUndo(ctx, options)
	if err != nil {
		return result{err: err}
	}
	r.trackProgress(func() api.JobProgress { return progressOf(operation.Progress()) })
	done, err := operation.Run(ctx)
	return result{wouldRestore: wouldRestore.abridged(), sparedKeys: spared.abridged(), reversal: done.Reversal, failures: done.Failures, err: err}
}

func progressOf(keys bulk.WriteCounts) api.JobProgress {
	return api.JobProgress{
		Keys:      keys.Processed(),
		Restored:  keys.Written,
		Deleted:   keys.Deleted,
		Skipped:   keys.Skipped,
		Unchanged: keys.Unchanged,
		Spared:    keys.Spared,
		Expired:   keys.Expired,
		Failed:    keys.Failed,
	}
}

// prepareRestore finds the backup with an ID, and checks that it can be restored with the options.
func (m *Manager) prepareRestore(ctx context.Context, engine bulk.Engine, id string, options bulk.RestoreOptions) (*bulk.Restore, *backup.Backup, error) {
	lineage, err := m.config.Lineage.Current()
	if err != nil {
		return nil, nil, err
	}
	changed, err := options.Changed(engine.Terms)
	if err != nil {
		return nil, nil, refusal(err)
	}
	if id == api.LatestBackup && !changed.Earliest().IsZero() {
		all, err := backup.ReadPartialCatalog(ctx, m.location, func(b *backup.Backup) bool {
			b.Ranges = nil // those of all backups may not fit in memory
			return true
		})
		if err != nil {
			return nil, nil, m.locationError(err)
		}
		if len(all) > 0 {
			best := all.BestToRevert(lineage, changed.Earliest())
			id = best.ID()
		}
	}
	catalog, err := backup.ReadCatalogFor(ctx, m.location, id, lineage)
	if err != nil {
		return nil, nil, m.locationError(err)
	}
	var at time.Time
	if id != api.LatestBackup {
		// A mistyped ID must not select an older backup, as a time would.
		i := slices.IndexFunc(catalog, func(entry backup.CatalogEntry) bool { return entry.ID() == id })
		if i < 0 {
			return nil, nil, request.Reject(api.CodeBackupNotFound, "there is no backup %.40q: use latest, or an ID from GET /v1/backups", id)
		}
		at = catalog[i].Ended
	}
	chosen, err := engine.ChooseBackup(catalog, lineage, at)
	if err != nil {
		return nil, nil, refusal(err)
	}
	if m.config.Recipients.Encrypts() && !chosen.Encrypted && !options.AllowUnencrypted {
		return nil, nil, request.Reject(api.CodeConflict, `the backup of %s is not encrypted, although the nodes encrypt theirs, so anyone who can write to the location could have made it: if you trust it, restore with "allow_unencrypted":true`, chosen.Name())
	}

	if chosen.Encrypted {
		options.Identities, err = backup.ReadIdentities(m.config.IdentityFile)
		if err != nil {
			return nil, nil, refusal(fmt.Errorf("--backup-identity-file (RONDO_BACKUP_IDENTITY_FILE) of %s: %w; the backup is encrypted, so put its private key there", m.config.Name, err))
		}
	}
	operation, err := engine.NewRestore(m.location, chosen, options)
	if err != nil {
		return nil, nil, refusal(err)
	}
	return operation, chosen, nil
}

// refusal converts the reason why a request about a backup has failed into an error for the client.
func refusal(err error) error {
	code := api.CodeConflict
	failure, isClassified := errors.AsType[*bulk.Error](err)
	switch {
	case isClassified && failure.Kind == bulk.Invalid:
		code = api.CodeInvalidArgument
	case isClassified && failure.Kind == bulk.NotFound:
		code = api.CodeBackupNotFound
	}
	return request.Reject(code, "%s", describe(err))
}
