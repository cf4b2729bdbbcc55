package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const eventsHelp = `Show the cluster's event log, oldest first: nodes going down and coming back,
failed requests, ring changes, data corruption, full disks, and operator
actions. "!" marks a problem, and "+" its resolution.

The exit code is 4 if a node does not respond, because its events are missing.
It is 1 if a file or a pipe would need more than 1,000 events, unless you set
--limit.

See docs/operations/monitoring.md#event-log-and-metrics-history.`

const eventsExamples = `  rondo events --span 24h`

// eventsOnTerminal is the default of --limit for a terminal.
const eventsOnTerminal = 50

func newEventsCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "events",
		Short:   "Show the cluster's event log: failures, recoveries and changes",
		Long:    eventsHelp,
		Example: eventsExamples,
		Args:    cobra.NoArgs,
	}
	span := cmd.Flags().Duration("span", 0, "show only events of the last `TIME`, such as 10m or 24h (default: all stored events)")
	limit := cmd.Flags().Int("limit", 0, "show at most the newest `N` events, up to 1000 (default: 50 on a terminal, otherwise all)")
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		hasLimit := cmd.Flags().Changed("limit")
		wantsAll := !hasLimit && !s.IsInteractive()
		if wantsAll {
			*limit = api.MaxPageKeys
		} else if !hasLimit {
			*limit = eventsOnTerminal
		}
		response, err := admin.Events(cmd.Context(), c, *span, *limit)
		if err != nil {
			return err
		}
		text := cmp.Or(eventsText(response.Events), "No events.\n")
		for _, node := range slices.Sorted(maps.Keys(response.Unreachable)) {
			text += fmt.Sprintf("Could not get the events of %s: %s\n", shell.Quote(node), response.Unreachable[node])
		}
		if err := s.PrintResult(response, text); err != nil {
			return err
		}
		if len(response.Unreachable) > 0 {
			return shell.IncompleteError("it lacks the events of " + shell.AndList(slices.Sorted(maps.Keys(response.Unreachable))))
		}
		if wantsAll && len(response.Events) == *limit {
			err := fmt.Errorf("older events may be missing: a node returns at most %d", *limit)
			return shell.ErrorWithExitCode(shell.ExitFailure, err, fmt.Sprintf("use a shorter --span, or accept the newest with --limit %d", *limit))
		}
		return nil
	})
	return cmd
}

// eventsText formats events, which the API returns newest first. It reverses their order, so that
// the newest is closest to the prompt.
func eventsText(events []api.Event) string {
	markers := map[string]string{"warning": "!", "resolved": "+"}
	var out strings.Builder
	for _, event := range slices.Backward(events) {
		marker := cmp.Or(markers[event.Severity], " ")
		fmt.Fprintf(&out, "%s  %s %s\n", event.At.Local().Format(time.DateTime), marker, strings.ReplaceAll(event.Text, "\n", `\n`))
	}
	return out.String()
}
