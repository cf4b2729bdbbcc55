package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const patchHelp = `Update fields of a JSON object in a bucket with --resolve merge. The patch is a
JSON merge patch (RFC 7396): each field in it replaces that field of the object,
and null removes a field. {"$add": 1} increments a number. A patch creates a
missing key. With --if-match exists, it fails with exit code 5 instead.

In linearizable buckets, "$min" and "$max" next to "$add" limit the result: if
it would be outside them, nothing is written and the exit code is 5.

See docs/api/patch.md.`

const patchExamples = `  rondo buckets set pages --resolve merge
  rondo patch pages home '{"visits":{"$add":1},"theme":"dark","draft":null}'
  rondo patch pages home '{"visits":{"$add":1}}' --return-value
  rondo patch pages home '{}' --ttl 30m --if-match exists
  rondo buckets set stock --consistency linearizable
  rondo patch stock sku-9 '{"left":{"$add":-1,"$min":0}}' --once`

func newPatchCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "patch BUCKET KEY [PATCH|-|@FILE]",
		Short:      "Update fields of a JSON object, or increment a counter",
		SuggestFor: []string{"incr", "increment", "update"},
		Long:       patchHelp,
		Example:    patchExamples,
		Args:       cobra.RangeArgs(2, 3),
	}
	f := &keyFlags{}
	f.addWriteFlags(s, cmd)
	cmd.Flags().StringVar(&f.ttl, "ttl", "", "new `TTL`, counted from now, such as 90s or 24h, at least 1s; 0 means no expiry (default: unchanged)")
	cmd.Flags().BoolVar(&f.options.ReturnValue, "return-value", false, "print the updated object")

	setBucketKeyAction(cmd, s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		if f.options.ReturnValue && s.Output != "" && !s.JSON {
			return shell.UsageError(fmt.Errorf("-o %s does not show the value that --return-value asks for: omit -o, or use -o json", s.Output))
		}
		bucket := args[0]
		key, options, err := f.parseRequest(args[1])
		if err != nil {
			return err
		}
		patch, err := readJSONArgument(s, args[2:])
		if err != nil {
			return err
		}
		options.Context, err = f.loadContext()
		if err != nil {
			return err
		}

		written, err := c.With(options).Patch(cmd.Context(), bucket, key, patch)
		if errors.Is(err, client.ErrResultExpired) {
			err = errors.Join(err, f.saveContext(written.Context))
			return shell.ErrorWithExitCode(shell.ExitFailure, err, "do not repeat the patch: rondo get shows the current value")
		}
		if err != nil {
			return err
		}
		return printWriteResult(s, "changed", bucket, key, written, f)
	}))
	return cmd
}
