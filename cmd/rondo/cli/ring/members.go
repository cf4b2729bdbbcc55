package ring

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const ringAddHelp = `Add nodes to the ring, by name or ID. The nodes must be running and appear in
"rondo status". Each node gets its share of the partitions, and as few
partitions as possible move. Adding several nodes at once moves less data than
adding them one by one.

See docs/operations/scaling.md.`

const ringAddExamples = `  rondo ring add n4 --dry-run
  rondo ring add n4 n5 n6 --yes --wait`

func newAddCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "add NODE...",
		Short:   "Add nodes to the ring",
		Long:    ringAddHelp,
		Example: ringAddExamples,
		Args:    cobra.MinimumNArgs(1),
	}
	return asChangeCommand(s, cmd, func(args []string) (api.RingChange, error) {
		return api.RingChange{Add: args}, nil
	})
}

const ringRemoveHelp = `Remove members from the ring, by name or ID. A live member first hands off its
data. The change does not wait for a dead member: its data is copied from the
remaining replicas.

See docs/operations/scaling.md.`

const ringRemoveExamples = `  rondo ring remove n2 --dry-run
  rondo ring remove n2 --yes --wait`

func newRemoveCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove NODE...",
		Short:   "Remove members from the ring",
		Long:    ringRemoveHelp,
		Example: ringRemoveExamples,
		Args:    cobra.MinimumNArgs(1),
	}
	return asChangeCommand(s, cmd, func(args []string) (api.RingChange, error) {
		return api.RingChange{Remove: args}, nil
	})
}

const ringReplaceHelp = `Replace a member with a new node, by name or ID. The new node gets the
partitions of the old one, and no other partitions move. The old node may be
alive or permanently dead. Several members can be replaced in one change.

See docs/operations/scaling.md.`

const ringReplaceExamples = `  rondo ring replace n2 n5 --dry-run
  rondo ring replace n2 n5 --yes --wait
  rondo ring replace n2 n5 n3 n6`

func newReplaceCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "replace OLD NEW [OLD NEW]...",
		Short:   "Replace a member with a new node",
		Long:    ringReplaceHelp,
		Example: ringReplaceExamples,
		Args:    cobra.MinimumNArgs(2),
	}
	return asChangeCommand(s, cmd, func(args []string) (api.RingChange, error) {
		var change api.RingChange
		if len(args)%2 != 0 {
			return change, shell.UsageError(fmt.Errorf("%s has no replacement: name the nodes in pairs, OLD NEW", args[len(args)-1]))
		}
		for pair := range slices.Chunk(args, 2) {
			change.Replace = append(change.Replace, api.Replacement{Old: pair[0], New: pair[1]})
		}
		return change, nil
	})
}

const ringRebuildHelp = `Rebuild the cluster in place after half or more of its members have permanently
lost their data. If the members are only down, bring them back instead.

First start an empty node under the name of each lost member. Writes and deletes
that only the lost members had are lost, and a lost member that returns is
fenced. A rebuild needs --accept-loss, and cannot be cancelled.

See docs/operations/data-recovery.md#recover-from-the-loss-of-a-majority.`

const ringRebuildExamples = `  rondo ring rebuild --dry-run
  rondo ring rebuild --accept-loss --wait`

func newRebuildCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "rebuild",
		Short:   "Rebuild the cluster after the loss of a majority",
		Long:    ringRebuildHelp,
		Example: ringRebuildExamples,
		Args:    cobra.NoArgs,
	}
	asChangeCommand(s, cmd, func([]string) (api.RingChange, error) {
		return api.RingChange{Rebuild: true}, nil
	})
	cmd.Flags().Lookup("wait").Usage = "wait until the rebuild is complete"
	return cmd
}

const ringSetHelp = `Change the weight or zone of a member, by name or ID. A node with weight 2 owns
twice as many partitions as one with weight 1.

See docs/operations/scaling.md.`

const ringSetExamples = `  rondo ring set n1 --weight 2 --dry-run
  rondo ring set n3 --zone b`

func newSetCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "set NODE",
		Short:   "Change the weight or zone of a member",
		Long:    ringSetHelp,
		Example: ringSetExamples,
		Args:    cobra.ExactArgs(1),
	}
	weight := cmd.Flags().Int("weight", 0, "`WEIGHT` from 1 to 1000: the share of the partitions relative to other members")
	zone := cmd.Flags().String("zone", "", "`ZONE` (failure domain) of the member, at most 64 bytes; \"\" is a valid zone")

	return asChangeCommand(s, cmd, func(args []string) (api.RingChange, error) {
		var setting api.RingSetting
		if cmd.Flags().Changed("weight") {
			setting.Weight = weight
		}
		if cmd.Flags().Changed("zone") {
			setting.Zone = zone
		}
		if setting == (api.RingSetting{}) {
			return api.RingChange{}, errors.New("nothing to change: give --weight, --zone or both")
		}
		return api.RingChange{Set: map[string]api.RingSetting{args[0]: setting}}, nil
	})
}
