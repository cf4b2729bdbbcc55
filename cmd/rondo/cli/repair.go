package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const repairHelp = `Run anti-entropy repair: compare a node's partitions with the other replicas
using Merkle trees, and exchange the differences in both directions. The cluster
does this automatically, within seconds if the nodes are up. Use this command to
repair immediately, or to see the result.

The node repairs all partitions that it owns, or the one given by --partition.
With --all, every node does so in turn. Ctrl-C stops the repair; completed work
is kept.

The exit code is 0 if all replicas are in sync at the end, and 1 otherwise, for
example if a node did not respond.

See docs/operations/repair.md.`

const repairExamples = `  rondo repair
  rondo repair --all
  rondo repair --partition 17 --node http://n2:7070
  rondo repair -o json | jq .objects_received`

// allPartitions makes admin.Repair repair every partition that the node owns.
const allPartitions = -1

func newRepairCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "repair",
		Short:   "Run anti-entropy repair now",
		Long:    repairHelp,
		Example: repairExamples,
		Args:    cobra.NoArgs,
	}
	s.AddAllFlag(cmd)
	partition := cmd.Flags().Int("partition", 0, "repair only partition `N`, as shown by \"rondo explain\" and \"rondo status --partitions\" (default: all)")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *partition < 0 {
			return shell.UsageError(fmt.Errorf("--partition %d: partitions are numbered from 0", *partition))
		}
		if !cmd.Flags().Changed("partition") {
			*partition = allPartitions
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		nodes, err := s.TargetNodes(ctx, s.All)
		if err != nil {
			return err
		}

		var result error
		for _, node := range nodes {
			err := repairNode(ctx, s, node, *partition)
			if err == nil {
				continue
			}
			if len(nodes) == 1 || ctx.Err() != nil {
				return err
			}
			s.Logf("error: %s: %v", shell.Quote(node.Name), err)
			result = shell.SilentExitError(shell.ExitFailure)
		}
		return result
	}
	return cmd
}

// repairNode runs a repair on one node, and shows its progress and result. It fails if some
// replicas are still out of sync afterwards.
func repairNode(ctx context.Context, s *shell.Session, node shell.Node, partition int) error {
	c, err := s.DialNode(node)
	if err != nil {
		return err
	}
	defer c.Close()

	var outputErr error
	lastProblem := "no reason was reported"
	live := s.NewLiveText(s.Stderr)
	result, err := admin.Repair(ctx, c, partition, func(progress api.RepairProgress) {
		participants := node.Name
		problem := progress.Error
		if progress.Peer != "" {
			participants += " with " + progress.Peer
			problem = progress.Peer + ": " + problem
		}
		if progress.Error != "" {
			lastProblem = problem
		}

		line := participants + ": " + repairCountersText(progress)
		switch {
		case s.JSON:
			outputErr = errors.Join(outputErr, printRepairJSON(s, node.Name, progress))
		case progress.Error != "":
			s.Logf("%s", line) // unlike progress, errors must stay on the screen
		case !progress.Done:
			_ = live.Draw(line+"\n", line+"\n") // progress output is best effort
		}
	})
	live.Clear()

	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("%w: completed repairs are kept", shell.ErrInterrupted)
	case err != nil || outputErr != nil:
		return errors.Join(err, outputErr)
	case !result.OK:
		return shell.ErrorWithExitCode(shell.ExitFailure, errors.New("some replicas are still out of sync: "+lastProblem), "")
	case s.JSON:
		return nil
	}
	return s.PrintText(node.Name + ": in sync with all replicas: " + repairCountersText(result) + "\n")
}

// printRepairJSON prints a progress report as one line of JSON, with the name of the node.
func printRepairJSON(s *shell.Session, nodeName string, progress api.RepairProgress) error {
	document := struct {
		Node string `json:"node"`
		api.RepairProgress
	}{nodeName, progress}
	line, err := json.Marshal(document)
	if err != nil {
		return err
	}
	return s.Print(string(line) + "\n")
}

// repairCountersText formats the counters of a repair.
func repairCountersText(progress api.RepairProgress) string {
	text := fmt.Sprintf("%s of %s, %s differing, %s objects sent, %s received, %s, %s",
		shell.FormatCount(progress.Partitions), shell.Plural(progress.Total, "comparison"), shell.FormatCount(progress.Different),
		shell.FormatCount(progress.Sent), shell.FormatCount(progress.Received), shell.Bytes(progress.Bytes), shell.Seconds(progress.Seconds))
	if progress.Error != "" {
		text += "; " + progress.Error
	}
	return text
}
