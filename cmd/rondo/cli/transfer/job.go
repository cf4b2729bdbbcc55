package transfer

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/pacing"
)

const jobPollInterval = 250 * time.Millisecond

const jobHelp = `List the recent jobs, newest first: backups, restores, undos, and the deletions
that "rondo backup delete" starts.

A job runs on one of the nodes, and uses the location in their --backup-to
setting. It continues if the command that has started it is interrupted. In
contrast, "rondo backup" and "rondo restore" copy the data themselves, to or
from any location.

See docs/operations/backup.md.`

// NewJobCommand returns the command "rondo job" with its subcommands.
func NewJobCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "job",
		Short:   "Manage the backups and restores that the nodes run, such as nightly backups",
		Long:    jobHelp,
		Example: "  rondo job\n  rondo job backup\n  rondo job restore latest --bucket carts",
		Args:    cobra.NoArgs,
	}
	s.AddOutputFlag(cmd.PersistentFlags(), "table", "json")
	cmd.AddCommand(newJobBackupCommand(s), newJobRestoreCommand(s), newJobWaitCommand(s), newJobCancelCommand(s))

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		recent, err := admin.Jobs(cmd.Context(), c)
		if err != nil {
			return err
		}
		table := shell.NewTable("ID", "KIND", "STATE", "NODE", "STARTED", "KEYS", "BACKUP")
		for _, job := range recent.Jobs {
			table.AddRow(job.ID, job.Kind, job.State, job.Node, job.Started.Format(time.RFC3339), shell.FormatCount(job.Progress.Keys), job.Backup)
		}
		return s.PrintResult(recent, table.String())
	})
	return cmd
}

func newJobBackupCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "backup",
		Short:   "Have the cluster back itself up",
		Long:    "Start a backup to the nodes' --backup-to, and wait for its end.",
		Example: "  rondo job backup --keep-until 2037-12-31",
		Args:    cobra.NoArgs,
	}
	var options api.BackupRequest
	cmd.Flags().BoolVar(&options.Consistent, "consistent", false, consistentUsage)
	cmd.Flags().StringVar(&options.MaxPause, "max-pause", "", maxPauseUsage)
	cmd.Flags().BoolVar(&options.Force, "force", false, "take the location over from another cluster, back up although a restore is incomplete, and accept that backups were lost")
	var keepUntil keepUntilFlag
	cmd.Flags().Var(&keepUntil, "keep-until", keepUntilUsage)

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		options.KeepUntil = keepUntil.String()
		job, err := admin.StartBackup(cmd.Context(), c, options)
		if err != nil {
			return err
		}
		return followJob(cmd.Context(), s, c, job, api.JobSucceeded)
	})
	return cmd
}

func newJobRestoreCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "restore BACKUP",
		Short:   "Have the cluster restore one of its backups",
		Long:    "Start a restore from the nodes' --backup-to, and wait for its end. BACKUP is a\ntime from \"rondo backup list\", or latest, which prefers the cluster's own\nbackups. See \"rondo restore --help\" for which keys are written.",
		Example: "  rondo job restore latest --bucket carts",
		Args:    cobra.ExactArgs(1),
	}
	var options api.RestoreRequest
	addRestoreFlags(cmd, &options)
	cmd.Flags().BoolVar(&options.AllowUnencrypted, "allow-unencrypted", false, "accept an unencrypted backup although the nodes encrypt theirs")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		job, err := admin.StartRestore(cmd.Context(), c, args[0], options)
		if err != nil {
			return err
		}
		return followJob(cmd.Context(), s, c, job, api.JobSucceeded)
	})
	return cmd
}

func newJobWaitCommand(s *shell.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "wait ID",
		Short:   "Wait for a job, and show its result",
		Long:    "Wait until a job has ended. The exit code is 0 only if it has succeeded.",
		Example: "  rondo job wait k3v7qd2mxa5e",
		Args:    cobra.ExactArgs(1),
		RunE: s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
			job, err := admin.Job(cmd.Context(), c, args[0])
			if err != nil {
				return err
			}
			return followJob(cmd.Context(), s, c, job, api.JobSucceeded)
		}),
	}
}

func newJobCancelCommand(s *shell.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "cancel ID",
		Short:   "Cancel a job",
		Long:    "Cancel a job, and wait until it has stopped. The keys that a restore has already\nwritten remain.",
		Example: "  rondo job cancel k3v7qd2mxa5e",
		Args:    cobra.ExactArgs(1),
		RunE: s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
			job, err := admin.CancelJob(cmd.Context(), c, args[0])
			if err != nil {
				return err
			}
			return followJob(cmd.Context(), s, c, job, api.JobCancelled)
		}),
	}
}

// followJob waits for the end of a job, and prints it. It fails unless the job ends in the wanted state.
func followJob(ctx context.Context, s *shell.Session, c *client.Client, started *api.Job, wanted api.JobState) error {
	ctx, stop := shell.CancelOnInterrupt(ctx, 0)
	defer stop()
	job, err := awaitJob(ctx, s, c, started)
	if err != nil {
		if ctx.Err() != nil {
			err = shell.ErrInterrupted
		}
		return shell.ErrorWithExitCode(shell.ExitCode(err), err, "the job may still be running: rondo job wait "+started.ID)
	}

	for _, warning := range job.Warnings {
		s.Logf("warning: %s", warning)
	}
	for _, failure := range job.Failures {
		s.Logf("%s", failure)
	}
	var names strings.Builder
	for _, name := range job.WouldRestore {
		names.WriteString("would restore " + name + "\n")
	}
	for _, name := range job.SparedKeys {
		names.WriteString("spared " + name + "\n")
	}
	if err := s.PrintResult(job, names.String()+describeJob(job)+"\n"+describeCreatedUsers(job.CreatedUsers, job.RestoreRequest)); err != nil {
		return err
	}
	switch job.State {
	case wanted:
		return nil
	case api.JobSucceeded:
		return fmt.Errorf("the %s finished before it could be cancelled", job.Kind)
	default:
		return fmt.Errorf("the %s did not succeed: %s", job.Kind, job.Error)
	}
}

// awaitJob shows the progress of a job until it has ended.
func awaitJob(ctx context.Context, s *shell.Session, c *client.Client, job *api.Job) (*api.Job, error) {
	var shown atomic.Pointer[api.Job]
	shown.Store(job)
	stopProgress := s.StartProgress(func() string { return describeJob(shown.Load()) })
	defer stopProgress()
	for !job.State.IsFinal() {
		err := pacing.Sleep(ctx, jobPollInterval)
		if err != nil {
			return nil, err
		}
		job, err = admin.Job(ctx, c, job.ID)
		if err != nil {
			return nil, err
		}
		shown.Store(job)
	}
	return job, nil
}

func describeJob(job *api.Job) string {
	text := fmt.Sprintf("%s job %s %s on %s: ", job.Kind, job.ID, job.State, job.Node)
	if job.Kind == api.JobDeletion {
		return text + fmt.Sprintf("freed %s (backup %s)", shell.Bytes(job.Progress.FreedBytes), job.Backup)
	}

	text += shell.Plural(job.Progress.Keys, "key")
	switch {
	case job.RestoreRequest.DryRun, job.UndoRequest.DryRun:
		text += ", would restore " + shell.FormatCount(job.Progress.Restored)
	case job.Kind == api.JobRestore, job.Kind == api.JobUndo:
		text += ", restored " + shell.FormatCount(job.Progress.Restored)
	}
	text += describeCount(job.Progress.Deleted, "with no earlier value")
	text += describeCount(job.Progress.Unchanged, "already present")
	text += describeCount(job.Progress.Skipped, "with different values")
	text += describeCount(job.Progress.Spared, "changed at other times")
	text += describeCount(job.Progress.Expired, "expired")
	text += describeCount(job.Progress.Failed, "failed")
	if job.Backup != "" {
		text += " (backup " + job.Backup + ")"
	}
	if job.Progress.VerifiedBytes > 0 {
		text += "; " + describeVerified(job.Progress.VerifiedBytes)
	}
	if job.Progress.Pruned > 0 || job.Progress.FreedBytes > 0 {
		text += "; " + describePruned(job.Progress.Pruned, job.Progress.FreedBytes)
	}
	return text
}

// describeCount returns a further item for a list of counts, or "" if the count is 0.
func describeCount(count int64, label string) string {
	if count == 0 {
		return ""
	}
	return ", " + shell.FormatCount(count) + " " + label
}
