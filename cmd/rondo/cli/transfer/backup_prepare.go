package transfer

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const backupPrepareHelp = `Make a user the owner of an empty directory, so that nodes that run as this user
can back up to it. A directory that is not empty is left unchanged.

This is for the container image, which has no chown: Docker creates the
directory of a bind mount for root, but the nodes do not run as root.`

func newBackupPrepareCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "prepare DIRECTORY",
		Short:   "Give an empty backup directory to the nodes' user",
		Long:    backupPrepareHelp,
		Example: "  rondo backup prepare /backups --owner 65532",
		Args:    cobra.ExactArgs(1),
	}
	owner := cmd.Flags().Uint32("owner", 0, "numeric `ID` of the user; required")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("owner") {
			return shell.UsageError(errors.New("--owner is required"))
		}
		dir := args[0]
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		if len(entries) > 0 {
			return s.Print(fmt.Sprintf("%s is not empty, and keeps its owner.\n", dir))
		}
		const sameGroup = -1
		if err := os.Chown(dir, int(*owner), sameGroup); err != nil {
			return shell.ErrorWithExitCode(shell.ExitFailure, err, "run this as root, or set the owner on the file server and create a file in the directory")
		}
		return s.Print(fmt.Sprintf("%s belongs to user %d.\n", dir, *owner))
	}
	return cmd
}
