package ring

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/node"
)

const ringLimitHelp = `Limit how many bytes per second each node receives during ring changes. The
limit takes effect immediately and persists across restarts.

See docs/operations/scaling.md#throttle-rebalancing.`

const ringLimitExamples = `  rondo ring limit 32MiB
  rondo ring limit none`

func newLimitCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "limit SIZE|none",
		Short:   "Limit the transfer rate of ring changes",
		Long:    ringLimitHelp,
		Example: ringLimitExamples,
		Args:    cobra.ExactArgs(1),
	}
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		bytesPerSecond, err := parseRate(args[0])
		if err != nil {
			return shell.UsageError(err)
		}
		result, err := admin.SetTransferLimit(cmd.Context(), c, bytesPerSecond)
		if err != nil {
			return err
		}
		if err := s.PrintResult(result, transferLimitText(result)); err != nil {
			return err
		}
		if len(result.Nodes) == 0 {
			return shell.SilentExitError(shell.ExitUnavailable)
		}
		return nil
	})
	return cmd
}

// parseRate parses a rate such as 32MiB or 32MiB/s into bytes per second. It returns 0 for no
// limit.
func parseRate(text string) (int64, error) {
	if text == "none" || text == "0" {
		return 0, nil
	}
	return node.ParseSize(strings.TrimSuffix(text, "/s"))
}

// transferLimitText lists the nodes that have applied the limit, and those that have not.
func transferLimitText(result *api.RingLimitResult) string {
	limit := "no limit"
	if result.Limit > 0 {
		limit = "at most " + shell.Bytes(result.Limit) + "/s"
	}

	text := ""
	if len(result.Nodes) > 0 {
		text = shell.AndList(slices.Sorted(slices.Values(result.Nodes))) + ": " + limit + "\n"
	}
	for _, name := range slices.Sorted(maps.Keys(result.Failed)) {
		text += fmt.Sprintf("%s did not get the limit: %s\n", shell.Quote(name), result.Failed[name])
	}
	return text
}
