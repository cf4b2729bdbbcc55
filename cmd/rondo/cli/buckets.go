package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/storage/fields"
)

const bucketsHelp = `Show and change the settings of buckets.

Buckets are created on first write, with the default settings.

See docs/api/buckets.md.`

const bucketsExamples = `  rondo buckets
  rondo buckets set sessions --resolve lww --w one --ttl 24h
  rondo buckets get sessions
  rondo buckets drop sessions`

const bucketListHelp = `List the buckets that have keys or settings, with their settings and their
approximate key count. For the size of a bucket in bytes, measure its export.
The exit code is 4 if too few replicas respond to confirm the list.`

const bucketListExamples = `  rondo buckets list -o json`

func newBucketsCommand(s *shell.Session) *cobra.Command {
	listBuckets := s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		buckets, err := admin.Buckets(cmd.Context(), c)
		if err != nil {
			return err
		}
		text := cmp.Or(bucketTable(buckets.All(), buckets.Estimates), "No buckets yet. Buckets are created on first write.\n")
		if err := s.PrintResult(buckets, text); err != nil {
			return err
		}
		if buckets.Partial {
			return shell.IncompleteError("buckets may be missing, because too few replicas are available")
		}
		return nil
	})

	cmd := &cobra.Command{
		Use:     "buckets",
		Short:   "List, configure and drop buckets",
		Long:    bucketsHelp,
		Example: bucketsExamples,
		Args:    cobra.NoArgs,
		RunE:    listBuckets,
	}
	list := &cobra.Command{
		Use:     "list",
		Short:   "List the buckets and their settings",
		Long:    bucketListHelp,
		Example: bucketListExamples,
		Args:    cobra.NoArgs,
		RunE:    listBuckets,
	}
	cmd.AddCommand(list, newBucketGetCommand(s), newBucketSetCommand(s), newBucketResetCommand(s), newBucketDropCommand(s))
	s.AddOutputFlag(cmd.PersistentFlags(), "table", "json")
	return cmd
}

// bucketTable formats the settings of buckets, and their key counts unless sizes is nil. The
// columns for rarely used settings appear only if some bucket uses them.
func bucketTable(buckets map[string]api.Bucket, sizes map[string]api.BucketSize) string {
	anyIndexed := false
	anyLinearizable := false
	anyExcluded := false
	anyKeepsChanges := false
	anyKeepsHistory := false
	for _, bucket := range buckets {
		anyExcluded = anyExcluded || !bucket.IsBackedUp()
		anyKeepsChanges = anyKeepsChanges || bucket.KeepChanges != ""
		anyKeepsHistory = anyKeepsHistory || bucket.KeepHistory != ""
		anyIndexed = anyIndexed || len(bucket.Index) > 0
		anyLinearizable = anyLinearizable || bucket.Consistency != ""
	}

	header := []any{"BUCKET"}
	if sizes != nil {
		header = append(header, "KEYS")
	}
	header = append(header, "N", "R", "W", "DW", "SLOPPY", "RESOLVE", "TTL", "GROUP")
	if anyLinearizable {
		header = append(header, "LINEARIZABLE")
	}
	if anyExcluded {
		header = append(header, "BACKUP")
	}
	if anyKeepsChanges {
		header = append(header, "KEEP CHANGES")
	}
	if anyKeepsHistory {
		header = append(header, "KEEP HISTORY")
	}
	if anyIndexed {
		header = append(header, "INDEX")
	}

	table := shell.NewTable(header...)
	for _, name := range slices.Sorted(maps.Keys(buckets)) {
		bucket := buckets[name]
		if bucket.TTL == "0" || bucket.TTL == "0s" {
			bucket.TTL = "" // values never expire
		}

		row := []any{name}
		if size, ok := sizes[name]; ok {
			row = append(row, "~"+shell.FormatCount(size.Keys))
		} else if sizes != nil {
			row = append(row, 0)
		}
		row = append(row, bucket.N, bucket.R, bucket.W, bucket.DW, bucket.Sloppy, bucket.Resolve, bucket.TTL, bucket.Group)
		if anyLinearizable {
			row = append(row, bucket.Consistency == api.Linearizable)
		}
		if anyExcluded {
			row = append(row, bucket.IsBackedUp())
		}
		if anyKeepsChanges {
			row = append(row, bucket.KeepChanges)
		}
		if anyKeepsHistory {
			row = append(row, bucket.KeepHistory)
		}
		if anyIndexed {
			row = append(row, strings.Join(bucket.Index, " "))
		}
		table.AddRow(row...)
	}
	return table.String()
}

// settingsText formats the settings of one bucket.
func settingsText(name string, settings *api.BucketSettings) string {
	return bucketTable(map[string]api.Bucket{name: settings.Bucket}, nil)
}

const bucketGetHelp = `Show the settings of a bucket.`

const bucketGetExamples = `  rondo buckets get carts`

func newBucketGetCommand(s *shell.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "get BUCKET",
		Short:   "Show the settings of a bucket",
		Long:    bucketGetHelp,
		Example: bucketGetExamples,
		Args:    cobra.ExactArgs(1),
		RunE: s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
			settings, err := admin.Bucket(cmd.Context(), c, args[0])
			if err != nil {
				return err
			}
			if err := s.PrintResult(settings, settingsText(args[0], settings)); err != nil {
				return err
			}
			if message := s.UnknownBucketMessage(cmd.Context(), args[0]); message != "" {
				s.Logf("note: these are the defaults: %s", message)
			}
			return nil
		}),
	}
}

const bucketSetHelp = `Change the settings of a bucket. Settings that you do not specify keep their
values. --n, --group, --resolve merge and --consistency linearizable cannot be
changed once the bucket has held a key, unless you drop it.

See docs/api/buckets.md.`

const bucketSetExamples = `  rondo buckets set sessions --resolve lww --w one --dw 0
  rondo buckets set sessions --ttl 24h
  rondo buckets set thumbnails --backup=false
  rondo buckets set products --keep-changes 48h
  rondo buckets set users --keep-history 7d
  rondo buckets set carts --sloppy
  rondo buckets set carts --consistency local
  rondo buckets set messages --group /
  rondo buckets set customers --index email --index customer,created
  rondo buckets set customers --drop-index email
  rondo buckets set locks --consistency linearizable`

func newBucketSetCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "set BUCKET",
		Short:      "Change the settings of a bucket",
		Long:       bucketSetHelp,
		Example:    bucketSetExamples,
		SuggestFor: []string{"create", "add"},
		Args:       cobra.ExactArgs(1),
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	defaults := api.DefaultBucket

	// Each flag has the name of a JSON field of api.Bucket.
	flagValues := map[string]any{
		"n":           flags.Int("n", defaults.N, "replication factor: `COUNT` of replicas of each key in each region, 1 to 7"),
		"r":           flags.String("r", string(defaults.R), "`COUNT` of replicas that must respond to a read: 1 to n, one, local, quorum, each or all"),
		"w":           flags.String("w", string(defaults.W), "`COUNT` of replicas that must acknowledge a write"),
		"dw":          flags.String("dw", string(defaults.DW), "`COUNT` of replicas that must sync a write to disk: 0 to w"),
		"resolve":     flags.String("resolve", defaults.Resolve, "conflict resolution `STRATEGY` for concurrent writes: siblings (keep all), lww (keep only the last) or merge (merge JSON objects)"),
		"consistency": flags.String("consistency", "quorum", "consistency `LEVEL`: one, local, quorum, each or all, which sets r and w; or linearizable, for locks, unique names and exact counters"),
		"sloppy":      flags.Bool("sloppy", false, "use sloppy quorums, in which fallback replicas count for owners that are down"),
		"ttl":         flags.String("ttl", "0", "default `TTL` of new values, such as 24h, at least 1s; 0 means no expiry; existing values are not affected"),
		"group":       flags.String("group", "", "`DELIMITER` of key groups, such as /: keys with the same text before it are stored together and sorted; \"\" disables groups"),
		"backup":      flags.Bool("backup", true, "include the keys in backups; with --backup=false, backups have only the settings"),
		"index":       flags.StringArray("index", nil, "JSON `FIELDS` of a secondary index to add, such as email, address.city or customer,created; repeat the flag to add several"),
	}
	keepChanges := flags.String("keep-changes", "0", "`DURATION` for which a watch can resume through any node, such as 48h; 0 turns that off (preview)")
	keepHistory := flags.String("keep-history", "0", "`DURATION` for which earlier versions stay readable, such as 7d; a shorter one discards the older history, and 0 all, after confirmation")
	dropIndexes := flags.StringArray("drop-index", nil, "`FIELDS` of a secondary index to drop; repeat the flag to drop several")
	dropAll := flags.Bool("no-indexes", false, "drop all secondary indexes")
	flags.BoolP("yes", "y", false, shell.YesHelp)
	cmd.MarkFlagsMutuallyExclusive("index", "no-indexes")
	cmd.MarkFlagsMutuallyExclusive("drop-index", "no-indexes")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		name := args[0]
		changes, err := changedSettings(flags, flagValues)
		if err != nil {
			return err
		}
		if flags.Changed("keep-changes") {
			changes["keep_changes"] = *keepChanges
		}
		if flags.Changed("keep-history") {
			keep, err := api.ParseDuration(*keepHistory)
			if err != nil {
				return shell.UsageError(fmt.Errorf("--keep-history: %w", err))
			}
			if err := confirmLossOfHistory(cmd, s, c, name, keep); err != nil {
				return err
			}
			changes["keep_history"] = *keepHistory
		}
		if *dropAll || len(*dropIndexes) > 0 {
			changes["drop_index"], err = indexesToDrop(cmd.Context(), c, name, *dropIndexes)
			if err != nil {
				return err
			}
		}
		if len(changes) == 0 {
			return shell.UsageError(errors.New("nothing to change: give at least one of --n, --r, --w, --dw, --resolve, --consistency, --sloppy, --ttl, --group, --backup, --keep-changes, --keep-history, --index, --drop-index, --no-indexes"))
		}

		updated, err := admin.PatchBucket(cmd.Context(), c, name, changes)
		if err != nil {
			return err
		}
		if flags.Changed("n") {
			warnIfTooFewMembers(cmd.Context(), s, c, updated.N)
		}
		return s.PrintResult(updated, settingsText(name, updated))
	})
	return cmd
}

// indexesToDrop returns the named indexes, or all of the bucket if none is named. It fails for a
// misspelled name, which the API would accept.
func indexesToDrop(ctx context.Context, c *client.Client, bucket string, named []string) ([]string, error) {
	current, err := admin.Bucket(ctx, c, bucket)
	if err != nil {
		return nil, err
	}
	if len(named) == 0 {
		return append([]string{}, current.Index...), nil // encoded as [], not as null
	}
	for _, index := range named {
		if !slices.Contains(current.Index, fields.Quote(index)) {
			err := fmt.Errorf("nothing was changed: bucket %s has no index %q; it has %s", bucket, index, cmp.Or(strings.Join(current.Index, " and "), "none"))
			return nil, shell.ErrorWithExitCode(shell.ExitNotFound, err, "")
		}
	}
	return named, nil
}

// changedSettings returns a patch with the values of the flags that were given on the command
// line. flagValues maps the name of each flag to a pointer to its value.
func changedSettings(flags *pflag.FlagSet, flagValues map[string]any) (map[string]any, error) {
	changes := maps.Clone(flagValues)
	maps.DeleteFunc(changes, func(name string, _ any) bool { return !flags.Changed(name) })
	if flags.Changed("consistency") {
		if err := expandConsistencyFlag(changes, flags.Lookup("consistency").Value.String()); err != nil {
			return nil, shell.UsageError(err)
		}
	}
	return changes, nil
}

// expandConsistencyFlag adds the level of --consistency to changes as r and w, unless those were given
// explicitly. The bucket setting "consistency" itself only says whether a bucket is linearizable.
func expandConsistencyFlag(changes map[string]any, level string) error {
	if level == api.Linearizable {
		return nil
	}
	if !slices.Contains([]string{"one", "local", "quorum", "each", "all"}, level) {
		return fmt.Errorf("--consistency %s: use one, local, quorum, each, all or linearizable", level)
	}

	changes["consistency"] = "quorum"
	for _, name := range []string{"r", "w"} {
		if _, given := changes[name]; !given {
			changes[name] = level
		}
	}
	return nil
}

// warnIfTooFewMembers warns if the ring has fewer members than the replication factor n. That is
// allowed, because the ring may grow, but a mistake cannot be corrected after the first write.
func warnIfTooFewMembers(ctx context.Context, s *shell.Session, c *client.Client, n int) {
	cluster, err := admin.Cluster(ctx, c)
	if err != nil {
		return // the warning is optional; the settings have been changed
	}
	if len(cluster.Regions) > 1 { // n applies to each region
		for _, region := range cluster.Regions {
			if region.Members < n {
				s.Logf("note: region %s has %s, so keys have only that many replicas there until it has %d. n cannot be changed after the first write", region.Name, shell.Plural(region.Members, "member"), n)
			}
		}
		return
	}

	members := 0
	for _, member := range cluster.Members {
		if member.State == "member" {
			members++
		}
	}
	if members > 0 && members < n {
		s.Logf("note: the ring has %s, so keys have only that many replicas until it has %d; until then, members can be replaced but not removed. n cannot be changed after the first write", shell.Plural(members, "member"), n)
	}
}

const bucketResetHelp = `Reset a bucket to the default settings, without a TTL or indexes. Its keys are
not deleted, but its history is, after confirmation.`

const bucketResetExamples = `  rondo buckets reset sessions`

func newBucketResetCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "reset BUCKET",
		Short:   "Reset a bucket to the default settings, keeping its keys",
		Long:    bucketResetHelp,
		Example: bucketResetExamples,
		Args:    cobra.ExactArgs(1),
		RunE: s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
			if err := confirmLossOfHistory(cmd, s, c, args[0], 0); err != nil {
				return err
			}
			if err := admin.ResetBucket(cmd.Context(), c, args[0]); err != nil {
				return err
			}
			return s.Print(fmt.Sprintf("Reset %s to the default settings. Its keys were kept; to delete them, run: %s\n", args[0], shell.Command("rondo empty", "", args[0])))
		}),
	}
	cmd.Flags().BoolP("yes", "y", false, shell.YesHelp)
	return cmd
}

const bucketDropHelp = `Remove a bucket with all its keys and settings. This cannot be undone. The name
can be used again immediately, with any settings.

To delete the keys but keep the settings, use "rondo empty".

See docs/api/buckets.md#dropping-a-bucket.`

const bucketDropExamples = `  rondo buckets drop sessions
  rondo buckets drop test-run-17 --yes`

func newBucketDropCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "drop BUCKET",
		Short:      "Remove a bucket with all its keys and settings",
		Long:       bucketDropHelp,
		Example:    bucketDropExamples,
		SuggestFor: []string{"delete", "remove", "rm"},
		Args:       cobra.ExactArgs(1),
	}
	yes := cmd.Flags().BoolP("yes", "y", false, shell.YesHelp)

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		name := args[0]
		// The API would drop a misspelled name without an error.
		if message := s.UnknownBucketMessage(cmd.Context(), name); message != "" {
			return shell.ErrorWithExitCode(shell.ExitNotFound, errors.New("nothing was dropped: "+message), "")
		}
		if !*yes {
			if err := s.Confirm(cmd, "Drop bucket "+name+" and permanently delete all its keys?"); err != nil {
				return err
			}
		}

		if err := c.DropBucket(cmd.Context(), name); err != nil {
			return err
		}
		return s.Print(fmt.Sprintf("Dropped %s. The nodes free its disk space in the background.\n", name))
	})
	return cmd
}
