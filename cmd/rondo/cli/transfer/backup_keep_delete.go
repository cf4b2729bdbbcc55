package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const backupTargetHelp = `ID is a time from "rondo backup list". Without a URL, a node changes the
location in its --backup-to setting, which requires an admin. With a URL, the
command changes the files itself, after it has checked that the location belongs
to the cluster. With a URL and --force, no node is contacted.`

// backupTarget is the backup that the arguments [URL] ID select.
type backupTarget struct {
	id       string
	force    bool
	location store.Store    // nil for the nodes' own location
	client   *client.Client // nil with both a location and force
}

// runOnBackup gives a command the arguments [URL] ID and the flag --force, and makes it call run.
func runOnBackup(s *shell.Session, cmd *cobra.Command, run func(context.Context, backupTarget) error) {
	force := cmd.Flags().Bool("force", false, "also if the location belongs to another cluster; does not take it over")
	cmd.Args = cobra.RangeArgs(1, 2)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		target := backupTarget{id: args[len(args)-1], force: *force}
		_, err := time.Parse(time.RFC3339, target.id)
		if err != nil {
			return shell.UsageError(fmt.Errorf(`%q is not the ID of a backup: use a time from "rondo backup list", such as 2026-12-24T02:00:07Z`, target.id))
		}
		if len(args) == 2 {
			target.location, err = openStore(s, args[0])
			if err != nil {
				return err
			}
		}
		if target.location == nil || !target.force {
			target.client, err = s.Dial(1)
			if err != nil {
				return err
			}
			defer target.client.Close()
		}
		return run(cmd.Context(), target)
	}
}

// locationError is commandError for a change to a location, which needs the cluster only to check the owner.
func locationError(err error) error {
	if client.IsTemporary(err) {
		return shell.ErrorWithExitCode(shell.ExitCode(err), err, "select a running node of the location's cluster with --node or, if that cluster is gone, add --force")
	}
	return commandError(err)
}

const backupDeleteHelp = `Delete a backup, and the files that no other backup needs. This also works if
the backup is damaged, or the location is full. A backup that is kept or is
being restored cannot be deleted, even with --force.

` + backupTargetHelp

const backupDeleteExamples = `  rondo backup delete 2026-12-24T02:00:07Z
  rondo backup delete s3://my-bucket/rondo 2026-12-24T02:00:07Z --yes`

func newBackupDeleteCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "delete [URL] ID",
		Short:   "Delete a backup",
		Long:    backupDeleteHelp,
		Example: backupDeleteExamples,
	}
	yes := cmd.Flags().BoolP("yes", "y", false, shell.YesHelp)

	runOnBackup(s, cmd, func(ctx context.Context, target backupTarget) error {
		if !*yes {
			if err := s.Confirm(cmd, "Permanently delete the backup of "+target.id+"?"); err != nil {
				return err
			}
		}
		return target.delete(ctx, s)
	})
	return cmd
}

func (t backupTarget) delete(ctx context.Context, s *shell.Session) error {
	if t.location == nil {
		job, err := admin.StartBackupDeletion(ctx, t.client, t.id, admin.BackupChangeOptions{Force: t.force})
		if err != nil {
			return err
		}
		return followJob(ctx, s, t.client, job, api.JobSucceeded)
	}

	ctx, stop := shell.CancelOnInterrupt(ctx, 0)
	defer stop()
	deleted, err := newEngine(s, t.client).DeleteBackup(ctx, t.location, t.id, t.force)
	if err != nil {
		return locationError(err)
	}
	return s.PrintText(fmt.Sprintf("deleted the backup of %s, and %s of unreferenced files\n", t.id, shell.Bytes(deleted.Bytes)))
}

const backupKeepHelp = `Protect a backup from retention and deletion until a date, which replaces any
earlier one. After that date, or after --release, the retention rules apply
again, so the next backup may remove it.

` + backupTargetHelp

const backupKeepExamples = `  rondo backup keep 2026-12-24T02:00:07Z --until 2036-12-31
  rondo backup keep s3://my-bucket/rondo 2026-12-24T02:00:07Z --release`

func newBackupKeepCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "keep [URL] ID",
		Short:   "Keep a backup until a date, or release it",
		Long:    backupKeepHelp,
		Example: backupKeepExamples,
	}
	var until keepUntilFlag
	cmd.Flags().Var(&until, "until", keepUntilUsage)
	release := cmd.Flags().Bool("release", false, "end the protection now")

	runOnBackup(s, cmd, func(ctx context.Context, target backupTarget) error {
		if *release != until.IsZero() {
			return shell.UsageError(errors.New("use either --until DATE or --release"))
		}
		if err := target.keep(ctx, s, until.Time); err != nil {
			return err
		}
		if *release {
			return s.PrintText(fmt.Sprintf("released the backup of %s\n", target.id))
		}
		return s.PrintText(describeKept(target.id, until))
	})
	return cmd
}

func (t backupTarget) keep(ctx context.Context, s *shell.Session, until time.Time) error {
	if t.location == nil {
		_, err := admin.KeepBackup(ctx, t.client, t.id, until, admin.BackupChangeOptions{Force: t.force})
		return err
	}
	return locationError(newEngine(s, t.client).KeepBackup(ctx, t.location, t.id, until, t.force))
}

func describeKept(id string, until keepUntilFlag) string {
	return fmt.Sprintf("the backup of %s is kept until %s\n", id, until.String())
}

const keepUntilUsage = "protect the backup from retention and deletion until this `DATE`, such as 2036-12-31T14:00:00Z, or 2036-12-31 for the end of that day in UTC"

// keepUntilFlag is a pflag.Value for the date until which a backup is kept. It is zero unless it was set.
type keepUntilFlag struct{ time.Time }

func (f *keepUntilFlag) Set(text string) (err error) {
	f.Time, err = api.ParseKeepUntil(text, time.Now())
	return err
}

func (f *keepUntilFlag) String() string {
	if f.IsZero() {
		return ""
	}
	return f.Format(time.RFC3339)
}

func (*keepUntilFlag) Type() string { return "date" }
