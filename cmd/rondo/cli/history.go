package cli

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const historyHelp = `Show the writes and deletes of a key, newest first. The bucket must keep history.

Pass a time from the first column to "rondo get --at" to read that version in
full. -o json prints one response per page. The exit code is 3 if the key has no
versions.

See docs/api/history.md.`

const historyExamples = `  rondo history users ada
  rondo history users ada --limit 5 --fields email`

// historyPageSize is the most versions that a node returns at a time.
const historyPageSize = 100

func newHistoryCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "history BUCKET KEY",
		Short:   "Show the earlier versions of a key",
		Long:    historyHelp,
		Example: historyExamples,
		Args:    cobra.ExactArgs(2),
	}
	f := keyFlags{options: &client.Options{}}
	flags := cmd.Flags()
	flags.SortFlags = false
	limit := flags.Int("limit", 0, "show at most `N` versions (default: 100 on a terminal, otherwise all)")
	flags.StringVar(&f.options.Fields, "fields", "", "show only these `PATHS` of each value, separated by commas")
	flags.BoolVar(&f.base64, "key-base64", false, keyBase64Help)
	s.AddOutputFlag(flags, "table", "json")

	setBucketKeyAction(cmd, s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		if flags.Changed("limit") && *limit < 1 {
			return shell.UsageError(fmt.Errorf("--limit %d: must be at least 1", *limit))
		}
		if s.IsInteractive() {
			*limit = cmp.Or(*limit, historyPageSize)
		}
		key, options, err := f.parseRequest(args[1])
		if err != nil {
			return err
		}
		return printHistory(cmd.Context(), s, c.With(options), args[0], key, cmp.Or(*limit, math.MaxInt))
	}))
	return cmd
}

// printHistory prints each page as it arrives, because the history of a key can be larger than memory.
func printHistory(ctx context.Context, s *shell.Session, c *client.Client, bucket, key string, limit int) error {
	printed := 0
	for cursor := ""; printed < limit; {
		page, err := c.HistoryPage(ctx, bucket, key, min(limit-printed, historyPageSize), cursor)
		if err != nil {
			return err
		}
		if s.JSON {
			err = s.PrintResult(page, "")
		} else {
			err = s.Print(timelineText(s, page.Versions, printed == 0))
		}
		if err != nil {
			return err
		}
		printed += len(page.Versions)
		cursor = page.Cursor
		switch {
		case cursor == "" && printed == 0:
			return shell.ErrorWithExitCode(shell.ExitNotFound, fmt.Errorf("%s has no versions: it was erased, or has had no value since %s", shell.Quote(key), page.Since.Format(time.RFC3339)), "")
		case cursor == "":
			return nil
		}
	}
	s.Logf("there may be earlier versions: use a higher --limit")
	return nil
}

// timelineText has a line for each change with the value that it wrote, and one for each sibling that it left. The
// columns have fixed widths, so that all pages line up.
func timelineText(s *shell.Session, versions []api.PastVersion, hasHeader bool) string {
	const allDigits = "2006-01-02T15:04:05.000000000Z"
	var text []byte
	addLine := func(modified, change, value string) {
		text = fmt.Appendf(text, "%-*s  %-7s  %s\n", len(allDigits), modified, change, cmp.Or(value, "-"))
	}
	if hasHeader && len(versions) > 0 {
		addLine("MODIFIED", "CHANGE", "VALUE")
	}
	for _, version := range versions {
		modified := version.Modified.UTC().Format(allDigits)
		siblings := version.Values
		switch {
		case version.Deleted:
			addLine(modified, "deleted", "")
		case version.Expired, len(siblings) == 0:
			addLine(modified, "expired", "")
		default:
			addLine(modified, "written", s.FormatValue(siblings[0]))
			siblings = siblings[1:]
		}
		for _, sibling := range siblings {
			addLine("", "sibling", s.FormatValue(sibling))
		}
	}
	return string(text)
}

// confirmLossOfHistory asks before keep_history is shortened to keep, unless the command has --yes.
func confirmLossOfHistory(cmd *cobra.Command, s *shell.Session, c *client.Client, bucket string, keep time.Duration) error {
	if yes, err := cmd.Flags().GetBool("yes"); err != nil || yes {
		return err
	}
	settings, err := admin.Bucket(cmd.Context(), c, bucket)
	if err != nil || settings.KeepHistory == "" {
		return err
	}
	current, err := api.ParseDuration(settings.KeepHistory)
	if err != nil || current <= keep {
		return err
	}
	lost := "all of it"
	if keep > 0 {
		lost = "what is older than " + keep.String()
	}
	return s.Confirm(cmd, fmt.Sprintf("Bucket %s keeps %s of history. Permanently discard %s?", bucket, settings.KeepHistory, lost))
}
