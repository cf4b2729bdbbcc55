package cli

import (
	"context"
	"fmt"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/spf13/cobra"
)

func newHintsCommand(s *shell.Session) *cobra.Command {
	pause := func(use, short string, paused bool) *cobra.Command {
		return &cobra.Command{
			Use: use, Short: short, Args: cobra.NoArgs, RunE: shell.Each(s,
				func(ctx context.Context, c *client.Client) (*api.Hints, error) {
					return admin.PauseHints(ctx, c, paused)
				}, hintsText),
		}
	}
	cmd := listing("hints", "Show what nodes keep for others that were down, and pause delivery",
		"Show what waits for other nodes", shell.Each(s, admin.Hints, hintsText),
		pause("pause", "Stop the delivery of hints", true),
		pause("resume", "Resume the delivery of hints", false))
	s.AddAll(cmd)
	return cmd
}

// hintsText returns a sentence about each node, and a table of what waits there.
func hintsText(answers []shell.NodeAnswer[*api.Hints]) string {
	text := ""
	table := shell.NewTable("NODE", "FOR", "HINTS", "ON DISK", "OLDEST", "DELIVERED", "RATE",
		"DIVERGENT", "WAITS BECAUSE")
	for _, t := range answers {
		if t.Err != nil {
			continue
		}
		count := 0
		for _, w := range t.Answer.Targets {
			count += w.Count
			table.Row(t.Name, w.Target, shell.Count(w.Count), shell.Bytes(w.Bytes),
				shell.Age(w.OldestS), shell.Count(w.Delivered), fmt.Sprintf("%.1f/s", w.Rate),
				w.DivergentPartitions, w.Error)
		}
		text += shell.Quote(t.Name) + " keeps " + shell.Plural(count, "hint")
		if !t.Answer.Known {
			text += " or more: it still counts what an earlier run left"
		}
		text += ".\n"
		if t.Answer.Paused {
			text += "Their delivery is paused: \"rondo hints resume\" resumes it.\n"
		}
	}
	if rows := table.String(); rows != "" {
		text += "\n" + rows
	}
	return text
}
