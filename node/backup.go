package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/cluster/lineage"
	"github.com/rondodb/rondo/httpapi/ops"
	"github.com/rondodb/rondo/internal/pacing"
)

// backupSettings validates and converts the --backup-* settings. It does not access the location,
// because a node must be able to start while that is unavailable.
func (c *Config) backupSettings() (jobs.Settings, error) {
	if c.BackupTo == "" {
		for _, setting := range c.settings() {
			if strings.HasPrefix(setting.Name, "backup-") && setting.value.get() != setting.Default {
				return jobs.Settings{}, fmt.Errorf("--%s needs --backup-to", setting.Name)
			}
		}
		return jobs.Settings{}, nil
	}
	if c.BackupConsistent && c.BackupInterval < 0 {
		return jobs.Settings{}, errors.New("--backup-consistent applies to scheduled backups, and needs --backup-interval")
	}
	if strings.HasPrefix(c.BackupIdentityFile, "AGE-SECRET-KEY-") {
		return jobs.Settings{}, errors.New("--backup-identity-file takes the name of a file, not the private key itself")
	}

	location, err := store.Open(c.BackupTo, os.LookupEnv)
	if err != nil {
		return jobs.Settings{}, fmt.Errorf("--backup-to: %w", err)
	}
	recipients, err := backup.ParseRecipients(c.BackupEncryptTo)
	if err != nil {
		return jobs.Settings{}, fmt.Errorf("--backup-encrypt-to: %w", err)
	}
	settings := jobs.Settings{
		Location:     c.BackupTo,
		Store:        location,
		Interval:     c.BackupInterval,
		Consistent:   c.BackupConsistent,
		Users:        c.BackupUsers,
		Recipients:   recipients,
		IdentityFile: c.BackupIdentityFile,
	}
	if c.BackupTime != "" {
		settings.Offset, err = jobs.ParseOffset(c.BackupTime, c.BackupInterval)
		if err != nil {
			return jobs.Settings{}, fmt.Errorf("--backup-time: %w", err)
		}
	}
	if len(c.BackupKeep) > 0 {
		if err := settings.Keep.Set(strings.Join(c.BackupKeep, ",")); err != nil {
			return jobs.Settings{}, fmt.Errorf("--backup-keep %w", err)
		}
	}
	return settings, nil
}

func (in *instance) buildJobs() error {
	settings, err := in.config.backupSettings()
	if err != nil {
		return err
	}
	in.lineage = lineage.New(lineage.Config{
		Self:       in.store.NodeID(),
		CopyID:     in.store.CopyID(),
		RPC:        in.rpc,
		Nodes:      in.nodesToQuery,
		Layout:     in.Layout,
		ChangePart: in.topology.ChangePart,
	})
	in.jobs = jobs.New(applyConfigHook(in.config.machine, jobs.Config{
		Settings:  settings,
		Self:      in.store.NodeID(),
		Name:      in.config.Name,
		Node:      in,
		Agreement: in.topology,
		Lineage:   in.lineage,
		RPC:       in.rpc,
		Nodes:     in.nodesToQuery,
		Logger:    in.log,
		Now:       in.clock.Now,
		Client:    func() *client.Client { return in.api.LocalClient() },
		Pace:      jobPacer(in.throttle()),
		OnEnded:   in.history.RecordJob,
	}))
	return nil
}

// jobPacer returns the function with which jobs yield to slow client requests.
func jobPacer(throttle pacing.Throttle) func(context.Context, time.Duration) error {
	return func(ctx context.Context, took time.Duration) error {
		return throttle.Pause(ctx, pacing.Maintenance, took)
	}
}

// startJobs runs the job manager until stopJobs is called.
func (in *instance) startJobs(ctx context.Context) {
	ctx, in.stopJobs = context.WithCancel(ctx)
	in.loops.Go(func() { in.jobs.Run(ctx) })
}

// Jobs returns the manager of backup and restore jobs.
func (in *instance) Jobs() ops.Jobs { return in.jobs }

// Lineage returns the service that distinguishes the cluster from its clones.
func (in *instance) Lineage() ops.Lineage { return in.lineage }

// TxnLogs returns the service that keeps the writes of transactions for backups.
func (in *instance) TxnLogs() ops.TxnLogs { return in.transactions }

// UsesTransactions reports whether a transaction has ever locked a key in this cluster.
func (in *instance) UsesTransactions() bool { return in.buckets.UsesTransactions() }
