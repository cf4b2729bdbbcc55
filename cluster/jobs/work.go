package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/transfer"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/quorum/request"
)

// work does the job, until it is done or ctx ends.
func (r *runner) work(ctx context.Context) result {
	config := &r.manager.config
	engine := transfer.Engine{Client: config.Client(), Terms: transfer.APITerms, Warn: r.warn, Note: r.warn, Pace: config.Pace}
	if r.job.Kind == api.JobRestore {
		return r.restore(ctx, engine)
	}
	return r.backUp(ctx, engine)
}

func (r *runner) backUp(ctx context.Context, engine transfer.Engine) result {
	m := r.manager
	options := r.job.BackupRequest
	s, err := m.state()
	if err != nil {
		return result{err: err}
	}
	if err := s.checkRestoresComplete(); err != nil && !options.Force {
		return result{err: err}
	}
	if err := r.checkShared(ctx); err != nil {
		return result{err: err}
	}

	operation := engine.NewBackup(m.location, transfer.BackupOptions{
		Keep:       m.config.Keep,
		Recipients: m.config.Recipients,
		Users:      m.config.Users,
		Consistent: options.Consistent,
		CheckOtherCluster: func(newest *backup.Backup) error {
			if options.Force || newest.Name() == s.MayFollow {
				return nil
			}
			return fmt.Errorf("the newest backup in %s is from another cluster, or from this one before it was rebuilt: restore it with POST /v1/backups/latest/restore, choose another --backup-to, %s", m.config.Location, forceAdvice)
		},
	})
	r.trackProgress(func() api.JobProgress {
		progress := operation.Progress()
		return api.JobProgress{Keys: progress.Keys, Bytes: progress.Bytes, StoredBytes: progress.WrittenBytes}
	})
	done, err := operation.Run(ctx)
	if done.Backup == nil {
		return result{err: err}
	}
	if err != nil { // the next backup prunes again
		r.warn(describe(err))
	}
	return result{backup: done.Backup.Name(), pruned: done.Pruned.Backups}
}

func (r *runner) restore(ctx context.Context, engine transfer.Engine) result {
	options := r.job.RestoreRequest
	catalog, err := backup.ReadCatalogFor(ctx, r.manager.location, r.job.Backup)
	if err != nil {
		return result{err: err}
	}
	operation, chosen, err := r.manager.prepareRestore(engine, catalog, r.job.Backup, options)
	if err != nil {
		return result{err: err}
	}
	r.trackProgress(func() api.JobProgress {
		keys := operation.Progress()
		progress := api.JobProgress{Keys: keys.Processed(), Restored: keys.Written, Skipped: keys.Skipped, Failed: keys.Failed}
		if options.Bucket == "" {
			progress.TotalKeys = chosen.Keys
		}
		return progress
	})

	done, err := operation.Run(ctx)
	if done.Keys.Skipped > 0 {
		r.warn(fmt.Sprintf(`skipped %s with different values; use "overwrite":true to revert them`, humanize.Plural(done.Keys.Skipped, "key")))
	}
	outcome := result{err: err}
	for _, failure := range done.Failures {
		outcome.failures = append(outcome.failures, failure.Error())
	}
	return outcome
}

// prepareRestore finds the backup with an ID, and checks that it can be restored with the options.
func (m *Manager) prepareRestore(engine transfer.Engine, catalog backup.Catalog, id string, options api.RestoreRequest) (*transfer.Restore, *backup.Backup, error) {
	var at time.Time
	if id != api.LatestBackup {
		// A mistyped ID must not select an older backup, as a time would.
		i := slices.IndexFunc(catalog, func(entry backup.CatalogEntry) bool { return entry.Ended.Format(time.RFC3339) == id })
		if i < 0 {
			return nil, nil, request.Reject(api.CodeBackupNotFound, "there is no backup %.40q: use latest, or an ID from GET /v1/backups", id)
		}
		at = catalog[i].Ended
	}
	chosen, err := engine.ChooseBackup(catalog, at)
	if err != nil {
		return nil, nil, refusal(err)
	}

	var identities backup.Identities
	if chosen.Encrypted {
		identities, err = backup.ReadIdentities(m.config.IdentityFile)
		if err != nil {
			return nil, nil, refusal(fmt.Errorf("--backup-identity-file of %s: %w", m.config.Name, err))
		}
	}
	operation, err := engine.NewRestore(m.location, chosen, transfer.RestoreOptions{RestoreRequest: options, Identities: identities})
	if err != nil {
		return nil, nil, refusal(err)
	}
	return operation, chosen, nil
}

// refusal converts the reason why a restore cannot start into an error for the client.
func refusal(err error) error {
	code := api.CodeConflict
	failure, isClassified := errors.AsType[*transfer.Error](err)
	switch {
	case isClassified && failure.Kind == transfer.Invalid:
		code = api.CodeInvalidArgument
	case isClassified && failure.Kind == transfer.NotFound:
		code = api.CodeBackupNotFound
	}
	return request.Reject(code, "%s", describe(err))
}
