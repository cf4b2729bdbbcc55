package cli

import (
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
  rondo delete locks report --if-match "$revision"`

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

	setBucketKeyAction(cmd, s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		bucket := args[0]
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
