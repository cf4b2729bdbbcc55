package transfer

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const exportHelp = `Export every key of a bucket as one JSON document per line, in ring order, to a
file or to standard output. "rondo import" reads this format.

JSON values are embedded exactly as they are stored:
{"key":"k","content_type":"application/json","value":…}. Text values appear as
strings. Binary values, and JSON that contains line breaks, appear in the field
"base64". A key that is not valid UTF-8 appears as {"base64":"…"}. A key with
siblings has "values":[…], newest first. A value with a TTL has its expiry time
in "expires", which import preserves. A key of a linearizable bucket has its
revision in "version". Deleted keys are omitted. With --values-only, each line
is just one value, which must be JSON without line breaks.

Keys are read with r=each, which includes the local writes of all regions. While
a region is down, --consistency local exports the data of the node's own region.

If a majority of the nodes is lost, or the node is fenced, --salvage exports the
data of all live replicas, even from a linearizable bucket. Acknowledged writes
may be missing, and deleted keys may reappear. If partitions have no live and
intact replica, it saves everything else, names them, and exits with an error.

A FILE that ends in .gz or .zst is compressed. The file is created atomically,
when the export is complete. Writes made during the export may or may not be
included.`

const exportExamples = `  rondo export packages packages.ndjson.gz
  rondo export carts --prefix al --values-only | jq .items`

// NewExportCommand returns the command "rondo export".
func NewExportCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "export BUCKET [FILE|-]",
		Short:   "Export the keys of a bucket as NDJSON",
		Long:    exportHelp,
		Example: exportExamples,
		Args:    cobra.RangeArgs(1, 2),
	}
	e := &exporter{}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&e.prefix, "prefix", "", "export only keys that start with `PREFIX`")
	flags.BoolVar(&e.valuesOnly, "values-only", false, "write only the values, one per line")
	flags.StringVar(&e.siblings, "siblings", "all", "`POLICY` for keys with siblings: export all, export the newest, or fail")
	flags.StringVar(&e.level, "consistency", "", "consistency `LEVEL` of the reads: 1 to n, one, local, quorum, each or all (default: each)")
	flags.StringVar(&e.level, "r", "", "the same as --consistency `LEVEL`")
	flags.BoolVar(&e.salvage, "salvage", false, "read without a quorum, even in a linearizable bucket, if a majority of the nodes is lost")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if e.salvage && e.level != "" {
			return shell.UsageError(errors.New("--salvage reads without a quorum: omit --r and --consistency"))
		}
		if !e.salvage {
			e.level = cmp.Or(e.level, completeLevel)
		}
		if !slices.Contains([]string{"all", "newest", "fail"}, e.siblings) {
			return shell.UsageError(fmt.Errorf("--siblings %s: use all, newest or fail", e.siblings))
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		return e.exportFile(ctx, s, args[0], fileArgument(args))
	}
	return cmd
}

// fileArgument returns the optional FILE of "BUCKET [FILE|-]". The default is "-", a standard
// stream.
func fileArgument(args []string) string {
	if len(args) < 2 {
		return "-"
	}
	return args[1]
}

// exporter is one run of "rondo export".
type exporter struct {
	// The flags.
	prefix     string
	siblings   string // "all", "newest" or "fail"
	level      string // consistency level; "" with salvage
	valuesOnly bool
	salvage    bool

	keys  atomic.Int64 // exported so far; also read by the progress line
	bytes atomic.Int64 // written so far, before compression

	missingPartitions []int // ascending; reported by a salvage

	skippedValues   int    // values that --values-only cannot represent
	firstSkippedKey string // the key of the first of those, quoted
	line            []byte // buffer, reused for each key
}

// exportFile exports a bucket to path, or to standard output if path is "-", and reports the
// result.
func (e *exporter) exportFile(ctx context.Context, s *shell.Session, bucket, path string) error {
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()
	if e.salvage {
		s.Logf("warning: --salvage exports without a quorum: acknowledged writes may be missing, deleted keys may reappear, and writes that never took effect may be included")
	} else {
		warnIfIncomplete(s, e.level)
	}

	retries := newLoggingRetrier(s, exportAttempts, e.quorumAdvice())
	write := func(w io.Writer) error {
		if err := e.writeBucket(ctx, c, retries, bucket, filepath.Ext(path), w); err != nil {
			return err
		}
		if e.keys.Load() == 0 && len(e.missingPartitions) == 0 {
			return s.CheckHasKeys(ctx, bucket) // create no file for a misspelled bucket
		}
		return nil
	}
	began := time.Now()
	statistics := func() string {
		keys := e.keys.Load()
		return fmt.Sprintf("%s (%s) in %s, %s/s", shell.Plural(keys, "key"), shell.Bytes(e.bytes.Load()), shell.Duration(time.Since(began)), rateText(keys, began))
	}

	stopProgress := s.StartProgress(func() string { return "export: " + statistics() })
	if path == "-" {
		err = write(s.Stdout)
	} else {
		err = shell.WriteFileAtomically(path, write)
	}
	stopProgress()
	switch {
	case ctx.Err() != nil:
		return shell.ErrInterrupted
	case isQuorumLost(err):
		return shell.ErrorWithExitCode(shell.ExitCode(err), fmt.Errorf("export: %w", err), e.quorumAdvice())
	case err != nil:
		return fmt.Errorf("export: %w", err)
	}

	s.Logf("exported %s", statistics())
	return e.checkComplete()
}

// checkComplete returns an error that says what a finished export lacks, if anything.
func (e *exporter) checkComplete() error {
	var skipped error
	if e.skippedValues > 0 {
		skipped = fmt.Errorf("skipped %s: not single-line JSON; the first has the key %s", shell.Plural(e.skippedValues, "value"), e.firstSkippedKey)
	}
	if len(e.missingPartitions) > 0 {
		missing := fmt.Errorf("the export is incomplete: %s", describeMissingPartitions(e.missingPartitions))
		return shell.ErrorWithExitCode(shell.ExitFailure, errors.Join(missing, skipped), "keep this export; for the missing keys, start more of the nodes and export to another file, or use a backup")
	}
	if skipped != nil {
		return shell.ErrorWithExitCode(shell.ExitFailure, skipped, "export without --values-only")
	}
	return nil
}

// quorumAdvice says what to do if too few replicas respond. It suggests only flags that are not in
// effect yet.
func (e *exporter) quorumAdvice() string {
	switch {
	case e.salvage:
		return adviceNodesDown
	case e.level == "local" || e.level == "one":
		return "rondo status shows what is down; if it will not come back, --salvage exports what is left"
	}
	return "rondo status shows what is down; if that is another region, --consistency local exports without it, unless the bucket is linearizable; if it will not come back, --salvage exports what is left"
}

// writeBucket writes all selected keys to w, with the compression that the file extension implies.
// Memory use is bounded, because the nodes limit the size of each page.
func (e *exporter) writeBucket(ctx context.Context, c *client.Client, retries retrier, bucket, extension string, w io.Writer) error {
	compressor, err := newCompressor(w, extension)
	if err != nil {
		return fmt.Errorf("compress: %w", err)
	}
	if compressor != nil {
		w = compressor
	}
	out := bufio.NewWriterSize(w, 1<<20)

	query := listQuery(e.prefix, e.level)
	if e.salvage {
		query.Set("salvage", "true")
	}
	err = forEachPage(ctx, c, retries, bucket, query, func(page *api.Page[api.Object]) error {
		// A partition may span several pages.
		e.missingPartitions = slices.Compact(append(e.missingPartitions, page.MissingPartitions...))
		for i := range page.Keys {
			if err := e.writeKey(out, &page.Keys[i]); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	if err := out.Flush(); err != nil {
		return err
	}
	if compressor != nil {
		return compressor.Close()
	}
	return nil
}

// newCompressor returns a compressing writer for a file extension, or nil if the extension implies
// none.
func newCompressor(w io.Writer, extension string) (io.WriteCloser, error) {
	switch extension {
	case ".gz":
		return gzip.NewWriter(w), nil
	case ".zst":
		return zstd.NewWriter(w, zstd.WithEncoderConcurrency(1))
	}
	return nil, nil
}

// exportAttempts is how many times an export requests a page before it gives up.
const exportAttempts = 6

// writeKey writes the line for one key or, with --values-only, a line for each of its values.
func (e *exporter) writeKey(out *bufio.Writer, object *api.Object) error {
	key := string(object.Key)
	values := object.Values
	switch {
	case len(values) == 0:
		return nil // deleted while the page was being read
	case len(values) > 1 && e.siblings == "fail":
		err := fmt.Errorf("%s has %d concurrent versions", shell.Quote(key), len(values))
		return shell.ErrorWithExitCode(shell.ExitFailure, err, "resolve it (rondo get -o table), or use --siblings all or newest")
	case e.siblings == "newest":
		values = values[:1]
	}

	if e.valuesOnly {
		e.line = e.appendValues(e.line[:0], key, values)
	} else {
		e.line = appendLine(e.line[:0], key, values)
	}
	n, err := out.Write(e.line)
	e.bytes.Add(int64(n))
	if len(e.line) > 0 {
		e.keys.Add(1)
	}
	return err
}

// appendValues appends each value as a line. It skips and counts values that are not single-line
// JSON.
func (e *exporter) appendValues(lines []byte, key string, values []api.Value) []byte {
	for _, value := range values {
		if api.IsJSON(value.ContentType) && !api.HasLineBreak(value.Data) {
			lines = append(lines, value.Data...)
			lines = append(lines, '\n')
			continue
		}
		if e.skippedValues == 0 {
			e.firstSkippedKey = shell.Quote(key)
		}
		e.skippedValues++
	}
	return lines
}

// appendLine appends a key in the export format, which parseRecord reads.
func appendLine(b []byte, key string, values []api.Value) []byte {
	b = append(b, `{"key":`...)
	b = api.AppendKey(b, key)
	b = append(b, ',')
	if len(values) == 1 {
		b = api.AppendSavedVersion(b, values[0])
	} else {
		b = api.AppendVersions(append(b, `"values":`...), values)
	}
	return append(b, '}', '\n')
}
