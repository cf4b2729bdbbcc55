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

const explainHelp = `Query every replica of a key directly and show the responses side by side. Equal
digests mean that the stored objects are identical. The output includes expired
values that have not been garbage collected yet, as tombstones if their content
has already been discarded.

Up to two further nodes always appear as fallback replicas. They normally have
nothing, but may hold a hint for an owner that was down, or data from an earlier
ring.

The command requires read access to the key. The exit code is 4 if a replica
does not respond.`

const explainExamples = `  rondo explain carts alice
  rondo explain carts alice -o json | jq '.replicas[] | [.role, .digest]'`

func newExplainCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "explain BUCKET KEY",
		Short:   "Show what each replica stores for a key",
		Long:    explainHelp,
		Example: explainExamples,
		Args:    cobra.ExactArgs(2),
	}
	var f keyFlags
	cmd.Flags().BoolVar(&f.base64, "key-base64", false, keyBase64Help)
	s.AddOutputFlag(cmd.Flags(), "table", "json")

	setBucketKeyAction(cmd, s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		bucket := args[0]
		key, err := f.decodeKey(args[1])
		if err != nil {
			return err
		}
		explanation, err := admin.Explain(cmd.Context(), c, bucket, key)
		if err != nil {
			return err
		}
		if err := s.PrintResult(explanation, explainText(s, bucket, key, explanation)); err != nil {
			return err
		}
		for _, replica := range explanation.Replicas {
			if replica.Error != "" {
				return shell.IncompleteError("it lacks what " + shell.Quote(replica.Node) + " stores")
			}
		}
		return nil
	}))
	return cmd
}

// explainText says whether the replicas are in sync and where the key is on the ring, and lists the
// state of each replica.
func explainText(s *shell.Session, bucket, key string, explanation *api.Explanation) string {
	replicas := explanation.Replicas
	table := shell.NewTable("NODE", "ROLE", "CONTENTS", "DIGEST", "NEWEST VERSION", "MS", "ERROR", "VALUE")
	if slices.ContainsFunc(replicas, func(r api.ReplicaState) bool { return r.Region != replicas[0].Region }) {
		table.AddRegionColumn()
	}
	for _, replica := range replicas {
		newestVersion := ""
		preview := ""
		if len(replica.Values) > 0 {
			newestVersion = replica.Values[0].Version
			preview = s.FormatValue(replica.Values[0])
		}
		latency := fmt.Sprintf("%.2f", replica.MS)
		table.AddRegionRow(replica.Region, replica.Node, replica.Role, replicaContents(replica), replica.Digest, newestVersion, latency, replica.Error, preview)
	}

	location := fmt.Sprintf("partition %d", explanation.Partition)
	if delimiter := explanation.Settings.Group; delimiter != "" {
		group, _, _ := strings.Cut(key, delimiter)
		location += " of group " + shell.Quote(group)
	}
	preference := strings.Join(explanation.Preference, " ")
	return fmt.Sprintf("%s\n\n%s/%s: %s, token %s, preference list %s\n\n%s", syncSummary(explanation)+lockSummary(replicas), bucket, shell.Quote(key), location, explanation.Token, preference, table)
}

// replicaContents summarizes what a replica stores for a key, as in "2 values, 1 tombstone".
func replicaContents(replica api.ReplicaState) string {
	var parts []string
	if len(replica.Values) > 0 {
		parts = append(parts, shell.Plural(len(replica.Values), "value"))
	}
	if replica.Tombstones > 0 {
		parts = append(parts, shell.Plural(replica.Tombstones, "tombstone"))
	}
	if len(parts) == 0 && replica.Error == "" {
		parts = append(parts, "nothing")
	}
	if replica.Lock != nil {
		parts = append(parts, "locked")
	}
	if replica.Hint {
		parts = append(parts, "stored as a hint")
	}
	for _, value := range replica.Values {
		switch {
		case value.Expires.IsZero():
		case value.Expires.Before(time.Now()):
			parts = append(parts, "expired "+expiryText(value.Expires))
		default:
			parts = append(parts, "expires "+expiryText(value.Expires))
		}
	}
	return strings.Join(parts, ", ")
}

// lockSummary describes the locks on the replicas, in lines that each begin with a line break.
func lockSummary(replicas []api.ReplicaState) string {
	var lines []string
	for _, replica := range replicas {
		if lock := replica.Lock; lock != nil {
			lines = append(lines, fmt.Sprintf("\nLocked since %s by transaction %s.", lock.Since.UTC().Format(time.RFC3339), lock.Transaction))
		}
	}
	if len(lines) == 0 {
		return ""
	}
	slices.Sort(lines)
	return strings.Join(slices.Compact(lines), "") + "\nIf its node has died, \"rondo get\" finishes or aborts the transaction, and removes the lock."
}

// syncSummary says whether the owners that responded store the same object and, if not, which of
// them differ from the largest group.
func syncSummary(explanation *api.Explanation) string {
	nodesByDigest := map[string][]string{}
	anyFound := false
	var unresponsive, withHints []string
	for _, replica := range explanation.Replicas {
		switch {
		case replica.Role == "fallback": // a fallback replica is not expected to have the key
			if replica.Hint {
				withHints = append(withHints, replica.Node)
			}
		case replica.Error != "":
			unresponsive = append(unresponsive, replica.Node)
		case replica.Found:
			anyFound = true
			nodesByDigest[replica.Digest] = append(nodesByDigest[replica.Digest], replica.Node)
		default: // the digest of a missing key is meaningless
			nodesByDigest[""] = append(nodesByDigest[""], replica.Node)
		}
	}
	largestFirst := func(a, b []string) int { return cmp.Or(len(b)-len(a), slices.Compare(a, b)) }
	groups := slices.SortedFunc(maps.Values(nodesByDigest), largestFirst)

	var text string
	switch {
	case len(groups) == 0:
		text = "No owner responded."
	case len(groups) == 1 && !anyFound:
		text = fmt.Sprintf("No replica has this key (%d responded).", len(groups[0]))
	case len(groups) == 1:
		text = "In sync on " + shell.AndList(groups[0]) + "."
	default:
		minority := slices.Concat(groups[1:]...)
		text = fmt.Sprintf("The replicas differ: %s from %s. \"rondo get --consistency all\" triggers read repair.", shell.AndList(minority), shell.AndList(groups[0]))
	}
	if len(withHints) > 0 {
		text += " Stored as a hint on " + shell.AndList(withHints) + " for owners that were down."
	}
	if len(unresponsive) > 0 {
		text += " No response from " + shell.AndList(unresponsive) + "."
	}
	return text
}
