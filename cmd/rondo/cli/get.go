package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const getHelp = `Read one or more keys.

If the key has one version, its value is printed, byte for byte if the output is
a file or a pipe. Concurrent writes leave several versions (siblings), which a
terminal shows as a table, newest first. If the output is a file or a pipe, or
with -o raw, the command prints nothing and exits with 1, so that a script never
mistakes one sibling for the whole value. To resolve siblings, merge them and
put the result with the same --context-file.

If the key does not exist, the context that --context-file saves covers no
versions, so a write with it replaces nothing.

If you pass several keys, they are read in batches and printed as a table, or as
one line per key with -o json. The exit code is 3 if any of them does not
exist.

See docs/api/consistency.md.`

const getExamples = `  rondo get carts alice
  rondo get carts alice bob carol
  rondo get carts alice --context-file alice.ctx > alice.json
  rondo get products tea --fields name,price
  rondo get users ada --at 10m
  rondo get carts alice -o json --receipt
  rondo get carts alice --r 1 --node http://n3:7070

  # also read from fallback replicas
  rondo get carts alice --sloppy`

func newGetCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "get BUCKET KEY...",
		Short:   "Read one or more keys",
		Long:    getHelp,
		Example: getExamples,
		Args:    cobra.MinimumNArgs(2),
	}
	f := &keyFlags{}
	f.addFlags(cmd, shell.Reads)
	cmd.Flags().StringVar(&f.options.Fields, "fields", "", "print only these `PATHS` of a JSON value, separated by commas; not with --context-file")
	cmd.Flags().String("at", "", shell.AtHelp)
	cmd.MarkFlagsMutuallyExclusive("at", "context-file")
	s.AddOutputFlag(cmd.Flags(), "raw (the value)", "json (the node's response)", "table (all versions)")
	cmd.Flags().BoolVar(&f.ignoreSaved, "ignore-context", false, "send no context, even if the context file contains one")

	setBucketKeyAction(cmd, s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		if f.options.Fields != "" && f.contextFile != "" {
			return shell.UsageError(errors.New("a put with the saved context would erase the other fields: omit --fields or --context-file"))
		}
		times, err := shell.ResolveTimes(cmd, c, "at")
		if err != nil {
			return err
		}
		f.options.At = times["at"].Until
		if len(args) > 2 {
			return getMany(cmd.Context(), s, c, f, args[0], args[1:])
		}
		return getOne(cmd.Context(), s, c, f, args[0], args[1])
	}))
	return cmd
}

// getOne reads one key, saves its context, and prints its value.
func getOne(ctx context.Context, s *shell.Session, c *client.Client, f *keyFlags, bucket, keyArg string) error {
	key, options, err := f.parseRequest(keyArg)
	if err != nil {
		return err
	}
	options.Context, err = f.loadContext()
	if err != nil {
		return err
	}
	if f.ignoreSaved {
		options.Context = ""
	}

	object, err := c.With(options).Get(ctx, bucket, key)
	if err != nil {
		return err
	}
	seen := object.Context
	if seen == client.NoContext {
		seen = cmp.Or(options.Context, seen) // an earlier context covers more
	}
	if err := f.saveContext(seen); err != nil {
		return err
	}
	if len(object.Values) == 0 {
		return keyNotFoundError(ctx, s, bucket, object)
	}

	if f.receipt {
		printReceipt(s, object.Receipt)
	}
	return printObject(s, object)
}

// keyNotFoundError converts the response for a missing key, which is a problem document, into an
// error. If the whole bucket is unknown, the error says so, because its name may be misspelled.
func keyNotFoundError(ctx context.Context, s *shell.Session, bucket string, response *api.Object) error {
	notFound := &client.Error{Problem: api.Problem{ResponseMeta: response.ResponseMeta}}
	decodeErr := json.Unmarshal(response.Raw, &notFound.Problem)
	err := errors.Join(decodeErr, notFound)
	if notFound.Reason == "deleted" {
		return err
	}
	if message := s.UnknownBucketMessage(ctx, bucket); message != "" {
		return shell.ErrorWithExitCode(shell.ExitNotFound, err, message)
	}
	return err
}

// printObject prints a key that has at least one version. It refuses to print siblings where a
// script expects a single value, and to print binary data to a terminal.
func printObject(s *shell.Session, object *api.Object) error {
	interactive := s.Output == "" && s.IsInteractive()
	hasSiblings := len(object.Values) > 1
	newest := object.Values[0]

	switch {
	case s.JSON:
		return s.PrintResult(object, "")
	case s.Output == "table", interactive && hasSiblings:
		return s.PrintText(versionsText(s, object))
	case hasSiblings:
		err := fmt.Errorf("%s has %d concurrent versions, so there is no single value to print", shell.Quote(string(object.Key)), len(object.Values))
		return shell.ErrorWithExitCode(shell.ExitFailure, err, keyCommand("rondo get", "-o table --context-file FILE", object)+" shows them and how to resolve them")
	case interactive && !utf8.Valid(newest.Data):
		err := fmt.Errorf("the value is %d bytes of %s, which a terminal cannot show", len(newest.Data), newest.ContentType)
		return shell.ErrorWithExitCode(shell.ExitFailure, err, "redirect it to a file (> FILE), or show it with escapes with -o raw")
	case interactive:
		return s.Print(shell.WithNewline(newest.Data))
	}
	return s.Print(string(newest.Data))
}

// versionsText lists the versions of a key, newest first, and explains how to resolve siblings.
func versionsText(s *shell.Session, object *api.Object) string {
	anyExpires := slices.ContainsFunc(object.Values, func(v api.Value) bool { return !v.Expires.IsZero() })
	header := []any{"#", "MODIFIED"}
	if anyExpires {
		header = append(header, "EXPIRES")
	}
	table := shell.NewTable(append(header, "TYPE", "BYTES", "VERSION", "VALUE")...)
	for i, value := range object.Values {
		row := []any{i + 1, value.Modified.UTC().Format(time.RFC3339Nano)}
		if anyExpires {
			row = append(row, expiryText(value.Expires))
		}
		table.AddRow(append(row, value.ContentType, len(value.Data), value.Version, s.FormatValue(value))...)
	}

	if len(object.Values) == 1 {
		return table.String()
	}
	return table.String() + fmt.Sprintf(`
%d versions were written concurrently. To resolve them, read them in full, and then replace them:
  %s
  %s
`, len(object.Values), keyCommand("rondo get", "--context-file FILE -o json", object), keyCommand("rondo put", "--context-file FILE", object, "MERGED"))
}

// expiryText formats an expiry time. It returns "" for the zero time, which means "never".
func expiryText(at time.Time) string {
	if at.IsZero() {
		return ""
	}
	return at.UTC().Format(time.RFC3339)
}
