package cli

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const listHelp = `List the keys of a bucket in ring order, which is not alphabetical.

A file or a pipe receives all keys, and a terminal the first 100.

The output has one key per line. A key that is not printable, or that starts
with a double quote, appears as a quoted Go string. -o raw prints the bytes of
each key, and fails at a key that contains a newline. -o json prints one
response per page of up to 1,000 keys, with binary keys as base64.

For sorted results, use --by, or a --prefix that contains the bucket's group
delimiter. See docs/api/indexes.md, docs/api/listing.md and docs/api/filters.md.`

const listExamples = `  rondo list carts
  rondo list carts --prefix al --values
  rondo list messages --prefix room42/ --reverse --limit 50 --values
  rondo list customers --by email --is ada@example.org
  rondo list issues --by tenant,status,created --is acme --is open --reverse
  rondo list products --where '{"price":{"$lt":10}}' --fields name,price
  rondo list carts --count
  rondo list users --at 2026-12-24T14:00:00Z --values
  rondo list users --changed-since 20m --changed-until 10m
  rondo list carts -o raw > keys.txt`

// keysOnTerminal is the default of --limit for a terminal.
const keysOnTerminal = 100

// listFlags holds the flags of "rondo list".
type listFlags struct {
	prefix  string
	by      string   // secondary index to query
	is      []string // values of the leading fields of that index
	from    string
	to      string
	where   string
	fields  string
	reverse bool
	limit   int
	all     bool
	cursor  string
	values  bool
	count   bool
	r       string
	keys    keyFlags // only for --key-base64

	at, changedSince, changedUntil time.Time // zero if the flag is absent
}

func newListCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list BUCKET",
		Aliases: []string{"ls"},
		Short:   "List the keys of a bucket",
		Long:    listHelp,
		Example: listExamples,
		Args:    cobra.ExactArgs(1),
	}
	var f listFlags
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&f.prefix, "prefix", "", "list only keys that start with `PREFIX`")
	flags.StringVar(&f.by, "by", "", "query this secondary `INDEX`, such as email, and sort by it")
	flags.StringArrayVar(&f.is, "is", nil, "with --by: the first field of the index must equal `TEXT`; repeat the flag for the next field")
	flags.StringVar(&f.from, "from", "", "inclusive lower bound `TEXT`: in a group, for the part of the key after the prefix; with --by, for the next field")
	flags.StringVar(&f.to, "to", "", "exclusive upper bound `TEXT`, like --from")
	flags.StringVar(&f.where, "where", "", "list only keys whose value matches this `FILTER` in JSON")
	flags.StringVar(&f.fields, "fields", "", "like --values, but show only these `PATHS` of each value, separated by commas")
	flags.String("at", "", shell.AtHelp)
	flags.String("changed-since", "", "list only keys that were written or deleted at or after this `TIME`, written like --at")
	flags.String("changed-until", "", "with --changed-since: the last `TIME` of those changes")
	flags.BoolVar(&f.reverse, "reverse", false, "list in descending order; only in a group or with --by")
	flags.BoolVar(&f.keys.base64, "key-base64", false, "--prefix, --from and --to are base64-encoded, for binary keys")
	flags.IntVar(&f.limit, "limit", 0, "list at most `N` keys (default: 100 on a terminal, otherwise all)")
	flags.BoolVar(&f.all, "all", false, "list all keys, ignoring --limit")
	flags.StringVar(&f.cursor, "cursor", "", "continue from the `CURSOR` that a previous listing printed")
	flags.BoolVar(&f.values, "values", false, "also show the versions of each key, newest first")
	flags.BoolVar(&f.count, "count", false, "print only the number of matching keys, however many there are")
	flags.StringVar(&f.r, "r", "", "`COUNT` of replicas that must respond: 1 to n, one, local, quorum, each or all")
	s.AddOutputFlag(flags, "table", "json", "raw")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		times, err := shell.ResolveTimes(cmd, c, "at", "changed-since", "changed-until")
		if err != nil {
			return err
		}
		f.at = times["at"].Until
		f.changedSince = times["changed-since"].Since
		f.changedUntil = times["changed-until"].Until
		if f.count {
			return countKeys(cmd, s, c, args[0], &f)
		}
		hasLimit := flags.Changed("limit")
		if hasLimit && f.limit < 1 {
			return shell.UsageError(fmt.Errorf("--limit %d: must be at least 1", f.limit))
		}
		f.values = f.values || f.fields != ""
		if f.values && s.Output == "raw" {
			return shell.UsageError(errors.New("--values requires -o table or json; for raw values, use \"rondo get -o raw\" or \"rondo export\""))
		}
		switch {
		case f.all, !hasLimit && !s.IsInteractive():
			f.limit = math.MaxInt
		case !hasLimit:
			f.limit = keysOnTerminal
		}
		return listKeys(cmd.Context(), s, c, args[0], &f)
	})
	return cmd
}

// query returns the query parameters that are the same for all pages.
func (f *listFlags) query() (url.Values, error) {
	query := url.Values{"values": {strconv.FormatBool(f.values)}, "is": f.is}
	for name, arg := range map[string]string{"prefix": f.prefix, "from": f.from, "to": f.to} {
		decoded, err := f.keys.decodeKey(arg)
		if err != nil {
			return nil, err
		}
		if decoded != "" {
			query.Set(name, decoded)
		}
	}
	for name, arg := range map[string]string{"by": f.by, "where": f.where, "fields": f.fields, "r": f.r} {
		if arg != "" {
			query.Set(name, arg)
		}
	}
	for name, at := range map[string]time.Time{"at": f.at, "changed_since": f.changedSince, "changed_until": f.changedUntil} {
		if !at.IsZero() {
			query.Set(name, at.UTC().Format(time.RFC3339Nano))
		}
	}
	if f.reverse {
		query.Set("reverse", "true")
	}
	return query, nil
}

// countKeys prints the number of keys that the flags select.
func countKeys(cmd *cobra.Command, s *shell.Session, c *client.Client, bucket string, f *listFlags) error {
	for _, name := range []string{"limit", "cursor", "reverse", "values", "fields"} {
		if cmd.Flags().Changed(name) {
			return shell.UsageError(fmt.Errorf("--count prints only the number of all matching keys: omit --%s", name))
		}
	}
	query, err := f.query()
	if err != nil {
		return err
	}
	query.Del("values")

	start := time.Now()
	stop := s.StartProgress(func() string { return fmt.Sprintf("counting keys: %v", time.Since(start).Round(time.Second)) })
	count, err := sumCounts(cmd.Context(), c, bucket, query)
	stop()
	if err != nil {
		return err
	}
	if count == 0 {
		// Zero is the answer for an empty bucket, but not for a misspelled one.
		err := s.CheckHasKeys(cmd.Context(), bucket)
		if err != nil && !errors.Is(err, shell.ErrEmptyBucket) {
			return err
		}
	}
	return s.PrintResult(map[string]int64{"count": count}, fmt.Sprintln(count))
}

// sumCounts adds up the parts in which a node counts the keys of a listing. Client.Count cannot select changed keys.
func sumCounts(ctx context.Context, c *client.Client, bucket string, query url.Values) (int64, error) {
	query.Set("count", "true")
	request := client.Request{Path: "/v1/kv/" + url.PathEscape(bucket), Query: query, Timed: true}
	var total int64
	for {
		var part api.Count
		if err := c.Do(ctx, request, &part); err != nil {
			return 0, err
		}
		total += part.Count
		if part.Cursor == "" {
			return total, nil
		}
		query.Set("cursor", part.Cursor)
	}
}

// listKeys prints pages of keys until there are no more, or the limit is reached.
func listKeys(ctx context.Context, s *shell.Session, c *client.Client, bucket string, f *listFlags) error {
	query, err := f.query()
	if err != nil {
		return err
	}

	printed := 0
	printKeyPage := func(keys []api.Key) error { return printKeys(s, keys) }
	printValuePage := func(objects []api.Object) error { return printValues(s, objects, printed == 0) }

	cursor := f.cursor
	for printed < f.limit {
		query.Set("cursor", cursor)
		query.Set("limit", strconv.Itoa(min(api.MaxPageKeys, f.limit-printed)))
		var count int
		if f.values {
			count, cursor, err = fetchAndPrintPage(ctx, s, c, bucket, query, printValuePage)
		} else {
			count, cursor, err = fetchAndPrintPage(ctx, s, c, bucket, query, printKeyPage)
		}
		if err != nil {
			return err
		}
		printed += count
		if cursor == "" {
			break
		}
	}

	// That the bucket is empty now says nothing about its past, and a misspelled one has no history.
	if printed == 0 && f.at.IsZero() && f.changedSince.IsZero() {
		return s.CheckHasKeys(ctx, bucket)
	}
	if cursor != "" && !s.JSON {
		// A duration would mean another time for the next page.
		for _, name := range []string{"at", "changed_since", "changed_until"} {
			if query.Has(name) {
				cursor += fmt.Sprintf(" --%s %s", strings.ReplaceAll(name, "_", "-"), query.Get(name))
			}
		}
		s.Logf("there may be more keys: use --all, or --cursor %s", cursor)
	}
	return nil
}

// fetchAndPrintPage fetches and prints one page. It returns the number of keys in it, and the
// cursor of the next page, which is empty after the last one.
func fetchAndPrintPage[T any](ctx context.Context, s *shell.Session, c *client.Client, bucket string, query url.Values, printText func([]T) error) (count int, cursor string, err error) {
	page, err := admin.ListPage[T](ctx, c, bucket, query)
	if err != nil {
		return 0, "", err
	}
	if s.JSON {
		err = s.PrintResult(page, "")
	} else {
		err = printText(page.Keys)
	}
	return len(page.Keys), page.Cursor, err
}

// printKeys prints one key per line. Unless the output format is raw, unprintable keys are quoted.
func printKeys(s *shell.Session, keys []api.Key) error {
	var text strings.Builder
	for _, key := range keys {
		line := string(key)
		if s.Output != "raw" {
			line = shell.Quote(line)
		}
		if strings.Contains(line, "\n") {
			err := fmt.Errorf("the list is incomplete: the key %s contains a newline, so it would look like several keys", shell.Quote(line))
			return shell.ErrorWithExitCode(shell.ExitFailure, err, "use -o json, or omit -o raw to have such keys quoted")
		}
		text.WriteString(line + "\n")
	}
	return s.Print(text.String())
}

// printValues prints a table with a row for each version of each key. The values are its last column, so they
// need no alignment, which would cost more than reading them.
func printValues(s *shell.Session, objects []api.Object, hasHeader bool) error {
	const placeholder = "-"
	table := shell.NewTable("KEY", "VERSIONS", "TYPE", "BYTES", "VALUE")
	for _, object := range objects {
		for _, value := range object.Values {
			table.AddRow(shell.Quote(string(object.Key)), len(object.Values), value.ContentType, len(value.Data), placeholder)
		}
	}
	header, rows, hasRows := strings.Cut(shell.AlignAndWrap(table.String(), 0), "\n")

	out := s.NewBufferedPrinter()
	if hasHeader && hasRows {
		out.Print(header, "\n")
	}
	for _, object := range objects {
		for _, value := range object.Values {
			var cells string
			cells, rows, _ = strings.Cut(rows, placeholder+"\n")
			out.Print(cells)
			out.PrintValue(value)
			if len(value.Data) == 0 && s.IsInteractive() {
				out.Print(placeholder) // its preview is empty
			}
			out.Print("\n")
		}
	}
	return out.Flush()
}
