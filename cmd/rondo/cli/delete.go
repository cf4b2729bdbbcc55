package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const deleteHelp = `Delete one or more keys. Deleting a key that does not exist is not an error.

Several keys are deleted in batches. To delete all keys with a prefix, use
"rondo empty".

For which versions a delete with --context-file removes, see
docs/api/consistency.md#contexts-and-siblings.`

const deleteExamples = `  rondo delete carts alice
  rondo delete carts alice bob
  rondo delete carts alice --context-file alice.ctx
  rondo delete locks report --if-match "$revision"
  rondo delete users ada --erase`

func newDeleteCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "delete BUCKET KEY...",
		Aliases: []string{"del", "rm"},
		Short:   "Delete one or more keys",
		Long:    deleteHelp,
		Example: deleteExamples,
		Args:    cobra.MinimumNArgs(2),
	}
	f := &keyFlags{}
	f.addWriteFlags(s, cmd)
	erase := cmd.Flags().Bool("erase", false, "also remove the history of the keys, which cannot be undone; needs the manage grant")

	setBucketKeyAction(cmd, s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		bucket := args[0]
		if *erase {
			return eraseKeys(cmd.Context(), s, c, f, bucket, args[1:])
		}
		if len(args) > 2 {
			return deleteMany(cmd.Context(), s, c, f, bucket, args[1:])
		}
		key, options, err := f.parseRequest(args[1])
		if err != nil {
			return err
		}
		options.Context, err = f.loadContext()
		if err != nil {
			return err
		}

		written, err := c.With(options).Delete(cmd.Context(), bucket, key)
		if err != nil {
			return err
		}
		return printWriteResult(s, "deleted", bucket, key, written, f)
	}))
	return cmd
}

// eraseKeys deletes keys with their history, one at a time, and stops at the first error.
func eraseKeys(ctx context.Context, s *shell.Session, c *client.Client, f *keyFlags, bucket string, keyArgs []string) error {
	if *f.options != (client.Options{}) || f.contextFile != "" || f.receipt {
		return shell.UsageError(errors.New("--erase removes all versions from all replicas: omit conditions, consistency levels, --context-file and --receipt"))
	}
	keys, _, err := f.parseBatchRequest(keyArgs)
	if err != nil {
		return err
	}
	if message := s.UnknownBucketMessage(ctx, bucket); message != "" {
		// The node would report success, although the data is still in the bucket that was meant.
		return shell.ErrorWithExitCode(shell.ExitNotFound, errors.New("nothing was erased"), message)
	}
	for _, key := range keys {
		erased, err := c.Erase(ctx, bucket, key)
		if err != nil {
			return fmt.Errorf("erase %s: %w", shell.Quote(key), err)
		}
		if err := printWriteResult(s, "erased", bucket, key, erased, f); err != nil {
			return err
		}
	}
	return nil
}
