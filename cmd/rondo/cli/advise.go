package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const adviseHelp = `Show what weaker consistency levels would save and risk, measured on the requests
that all nodes have served in the last five to ten minutes:

    r=one   read from the nearest replica only
    local   read and write within one region
    w=one   acknowledge a write once one replica has it
    dw=0    acknowledge a write without waiting for a disk

For each, it estimates the latency saved, the stale reads and the node failures
that requests would survive. It changes nothing, and ends with the commands that
apply the choices. Without BUCKET, it shows only the figures, for the ten
busiest buckets; if there are more, a script gets exit code 1.

It requires permission to read the whole bucket, or to observe the cluster.
This command is a preview, and may change in a minor release.

See docs/operations/consistency-levels.md.`

const adviseExamples = `  rondo advise
  rondo advise carts
  rondo advise carts -o json | jq '.buckets[0].choices[0].stale_share'`

func newAdviseCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "advise [BUCKET]",
		Short:      "Show what weaker consistency levels would save and risk",
		Long:       adviseHelp,
		Example:    adviseExamples,
		SuggestFor: []string{"advice", "staleness"},
		Args:       cobra.MaximumNArgs(1),
	}
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		if len(args) == 0 {
			advice, err := admin.AdviceForBusiestBuckets(cmd.Context(), c)
			if err != nil {
				return err
			}
			return printAdvice(s, advice, adviceNotesText(advice)+adviceOverviewText(advice))
		}

		advice, err := admin.Advice(cmd.Context(), c, args[0])
		if err != nil {
			return err
		}
		if message := s.UnknownBucketMessage(cmd.Context(), args[0]); message != "" {
			// The commands would create a bucket with the misspelled name.
			s.Logf("note: %s", message)
			return s.PrintResult(advice, "")
		}
		text := adviceNotesText(advice)
		for _, bucket := range advice.Buckets {
			text += bucketAdviceText(bucket, advice.WindowS)
		}
		return printAdvice(s, advice, text)
	})
	return cmd
}

// printAdvice prints advice, and fails if it lacks nodes or, for a script, buckets.
func printAdvice(s *shell.Session, advice *api.Advice, text string) error {
	if err := s.PrintResult(advice, text); err != nil {
		return err
	}
	if len(advice.Unreachable) > 0 {
		return shell.IncompleteError("it lacks the samples of " + shell.Plural(len(advice.Unreachable), "node"))
	}
	if advice.Partial {
		return shell.IncompleteError("it lacks the samples of some nodes")
	}
	if advice.MoreBuckets > 0 && !s.IsInteractive() {
		err := fmt.Errorf("the result lacks %s with fewer requests", shell.Plural(advice.MoreBuckets, "bucket"))
		return shell.ErrorWithExitCode(shell.ExitFailure, err, "run rondo advise BUCKET for each bucket")
	}
	return nil
}

func adviceNotesText(advice *api.Advice) string {
	if len(advice.Notes) == 0 {
		return ""
	}
	return strings.Join(advice.Notes, "\n") + "\n\n"
}

// adviceOverviewText returns the figures of several buckets.
func adviceOverviewText(advice *api.Advice) string {
	if len(advice.Buckets) == 0 {
		return fmt.Sprintf("No samples: in the last %d minutes, there were no requests to any bucket that you may read in full.\n", advice.WindowS/60)
	}
	text := ""
	for _, bucket := range advice.Buckets {
		text += choicesTable(bucket, advice.WindowS) + "\n"
	}
	if advice.MoreBuckets > 0 {
		text += fmt.Sprintf("Not shown: %s with fewer requests.\n", shell.Plural(advice.MoreBuckets, "bucket"))
	}
	return text + "For the risks, and the commands that apply a choice: " + shell.Command("rondo advise", "", advice.Buckets[0].Bucket) + "\n"
}

// bucketAdviceText returns the figures of one bucket, their explanation, and the commands.
func bucketAdviceText(bucket api.BucketAdvice, windowS int) string {
	if reason := reasonForNoChoice(bucket); reason != "" {
		return fmt.Sprintf("Bucket %s has no weaker levels. %s\n", bucket.Bucket, reason)
	}
	text := choicesTable(bucket, windowS)
	commands := ""
	for _, choice := range bucket.Choices {
		sentences := append([]string{choice.Summary}, choice.Consequences...)
		text += "\n" + choice.Choice + ": " + strings.Join(sentences, " ") + "\n"
		if choice.Command != "" {
			commands += "  " + choice.Command + "\n"
		}
	}
	if commands == "" {
		return text
	}
	return text + "\nRun only the command of the choice that you want as the bucket's default:\n" + commands
}

// reasonForNoChoice returns the reason that rules out all choices, or "" if there is no such reason.
func reasonForNoChoice(bucket api.BucketAdvice) string {
	reason := ""
	for _, choice := range bucket.Choices {
		if choice.State != api.ChoiceNotApplicable || (reason != "" && choice.Summary != reason) {
			return ""
		}
		reason = choice.Summary
	}
	return reason
}

func choicesTable(bucket api.BucketAdvice, windowS int) string {
	table := shell.NewTable("CHOICE", "SAVES", "STALE READS", "STALE BY", "FAILURES TOLERATED", "SAMPLES")
	for _, choice := range bucket.Choices {
		name := choice.Choice
		if choice.InUse {
			name += " (in use)"
		}
		if choice.State == api.ChoiceNotApplicable || choice.ToleratedFailures == nil || choice.ToleratedNow == nil {
			table.AddRow(name, "", "", "", "", "does not apply")
			continue
		}

		samples := shell.FormatCount(choice.Samples)
		if choice.State == api.ChoiceTooFewSamples {
			samples += " (too few)"
		}
		stale := ""
		if choice.StaleShare != nil {
			stale = shell.Percent(*choice.StaleShare)
		}
		tolerated := fmt.Sprintf("%d (now %d)", *choice.ToleratedFailures, *choice.ToleratedNow)
		table.AddRow(name, savingText(choice), stale, millisecondsText(choice.StaleMS), tolerated, samples)
	}
	title := fmt.Sprintf("Bucket %s (r=%s, w=%s, dw=%s), estimated from up to %d minutes of requests:\n\n", bucket.Bucket, bucket.R, bucket.W, bucket.DW, windowS/60)
	return title + table.String()
}

func savingText(choice api.Choice) string {
	var savings []string
	if choice.ReadSavingMS != nil {
		savings = append(savings, millisecondsText(choice.ReadSavingMS)+"/read")
	}
	if choice.WriteSavingMS != nil {
		savings = append(savings, millisecondsText(choice.WriteSavingMS)+"/write")
	}
	return strings.Join(savings, ", ")
}

// millisecondsText formats a duration that JSON gives in milliseconds. It returns "" for nil.
func millisecondsText(ms *float64) string {
	if ms == nil {
		return ""
	}
	return shell.Duration(time.Duration(*ms * float64(time.Millisecond)).Round(time.Microsecond))
}
