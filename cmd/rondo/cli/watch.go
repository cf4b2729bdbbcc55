package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const watchHelp = `Print the keys of a bucket, or those that start with PREFIX, and then print each
key again when it changes, until Ctrl-C. Several changes of a key may be
coalesced, but the latest state is always delivered, even while nodes fail. If
the bucket is dropped, its keys are reported as deleted and the watch continues.

-o json prints one document per line. A deleted or expired key has no values.

See docs/api/watch.md.`

const watchExamples = `  rondo watch flags
  rondo watch messages room42/
  rondo watch flags -o json | while read -r change; do ./reload "$change"; done`

func newWatchCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "watch BUCKET [PREFIX]",
		Short:   "Print the keys of a bucket and follow their changes",
		Long:    watchHelp,
		Example: watchExamples,
		Args:    cobra.RangeArgs(1, 2),
	}
	limit := cmd.Flags().Int("limit", 0, "exit after printing `N` keys (default: no limit)")
	level := cmd.Flags().String("consistency", "", "consistency `LEVEL` of the reads: local, quorum, each or all; quorum in linearizable buckets (default: the bucket's)")
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		if *limit < 0 {
			return shell.UsageError(errors.New("--limit: must not be negative"))
		}
		prefix := ""
		if len(args) > 1 {
			prefix = args[1]
		}
		format := keyChangeText
		if s.JSON {
			format = keyChangeJSON
		}

		printed := 0
		for object, err := range c.With(client.Options{R: *level}).Watch(cmd.Context(), args[0], prefix) {
			if err != nil && client.IsTemporary(err) {
				s.Logf("retrying: %v", err)
				continue
			}
			if err != nil {
				return err
			}
			if err := s.Print(format(object)); err != nil {
				return err
			}
			printed++
			if printed == *limit {
				break
			}
		}
		return nil
	})
	return cmd
}

// keyChangeText formats the new state of a key as one line.
func keyChangeText(object *api.Object) string {
	key := shell.Quote(string(object.Key))
	switch len(object.Values) {
	case 0:
		return key + "  (deleted or expired)\n"
	case 1:
		return fmt.Sprintf("%s  %s\n", key, shell.PreviewValue(object.Values[0]))
	}
	return fmt.Sprintf("%s  %s, and %s\n", key, shell.PreviewValue(object.Values[0]), shell.Plural(len(object.Values)-1, "sibling"))
}

// keyChangeJSON formats the new state of a key as one line of JSON.
func keyChangeJSON(object *api.Object) string {
	line := []byte(`{"key":`)
	line = api.AppendKey(line, string(object.Key))
	line = append(line, `,"values":`...)
	line = api.AppendVersions(line, object.Values)
	return string(line) + "}\n"
}
