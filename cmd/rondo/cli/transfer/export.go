package transfer

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const exportHelp = `Export every key of a bucket as one JSON document per line, in ring order, to a
file or to standard output. "rondo import" reads this format.

JSON values are embedded exactly as they are stored:
{"key":"k","content_type":"application/json","value":…}. Deleted keys are
omitted. If a value has line breaks, "value" is compact, and "base64" has the
exact bytes. With --values-only, each line is just one value, which must be JSON.

If a majority of the nodes is lost, or the node is fenced, --salvage exports the
data of all live replicas, even from a linearizable bucket. Acknowledged writes
may be missing, and deleted keys may reappear. If partitions have no live and
intact replica, it saves everything else, names them, and exits with an error.

A FILE that ends in .gz or .zst is compressed. The file is created atomically,
when the export is complete. A name that promises another format, such as .csv,
is refused. On standard output, an export that fails or is killed midway ends
with a line that an import rejects.

For all fields of a line, see docs/api/export.md.`

const exportExamples = `  rondo export packages packages.ndjson.gz
  rondo export products --where '{"city":"Paris"}' --fields name,price
  rondo export users users.ndjson --at 2h
  rondo export carts --prefix al --values-only | jq .items`

// atomicPipeWrite is PIPE_BUF of Linux: the bytes that a pipe takes whole or not at all.
const atomicPipeWrite = 4096

// NewExportCommand returns the command "rondo export".
func NewExportCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "export BUCKET [FILE|-]",
		Short:   "Export the keys of a bucket as NDJSON",
		Long:    exportHelp,
		Example: exportExamples,
		Args:    cobra.RangeArgs(1, 2),
	}
	var options bulk.ExportOptions
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&options.Prefix, "prefix", "", "export only keys that start with `PREFIX`")
	flags.StringVar(&options.Where, "where", "", "export only keys whose value matches this `FILTER` in JSON")
	flags.StringVar(&options.Fields, "fields", "", "export only these `PATHS` of each value, separated by commas; an import refuses the result")
	flags.String("at", "", shell.AtHelp)
	flags.BoolVar(&options.ValuesOnly, "values-only", false, "write only the values, one per line")
	flags.StringVar(&options.Siblings, "siblings", bulk.AllSiblings, "`POLICY` for keys with siblings: export all, export the newest, or fail")
	flags.StringVar(&options.Level, "consistency", "", "consistency `LEVEL` of the reads: 1 to n, one, local, quorum, each or all (default: each)")
	flags.StringVar(&options.Level, "r", "", "the same as --consistency `LEVEL`")
	flags.BoolVar(&options.Salvage, "salvage", false, "read without a quorum, even in a linearizable bucket, if a majority of the nodes is lost")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if options.Salvage && options.Level != "" {
			return shell.UsageError(errors.New("--salvage reads without a quorum: omit --r and --consistency"))
		}
		if options.ValuesOnly && options.Fields != "" {
			return shell.UsageError(errors.New("with --values-only, partial values would look like whole ones: omit it, and pipe the export through jq .value"))
		}
		if !slices.Contains([]string{bulk.AllSiblings, bulk.NewestSibling, bulk.FailOnSiblings}, options.Siblings) {
			return shell.UsageError(fmt.Errorf("--siblings %s: use all, newest or fail", options.Siblings))
		}
		if err := checkExportName(fileArgument(args)); err != nil {
			return shell.UsageError(err)
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		options.Bucket = args[0]
		return commandError(exportFile(ctx, cmd, s, options, fileArgument(args)))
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

// otherFormats are the file extensions that promise something other than NDJSON, plain or compressed
// with gzip or zstd.
var otherFormats = strings.Fields(".csv .tsv .tab .psv .xls .xlsx .xlsm .ods .numbers .parquet .avro .orc .arrow .bson .ion .xml .html .yaml .yml .toml .sql .sqlite .pdf .zip .7z .rar .tar .tgz .bz2 .xz .lz4 .br")

// checkExportName refuses a file name that would mislead people and programs about the content.
func checkExportName(path string) error {
	name := strings.ToLower(path)
	for _, compressed := range []string{".gz", ".gzip", ".zst", ".zstd"} {
		name = strings.TrimSuffix(name, compressed)
	}
	if extension := filepath.Ext(name); slices.Contains(otherFormats, extension) {
		return fmt.Errorf("export writes JSON Lines, not %s: use a name that ends in .ndjson, .ndjson.gz or .ndjson.zst; for a table, convert the output of --values-only, as with mlr --ijsonl --ocsv unsparsify", extension)
	}
	return nil
}

// exportFile exports a bucket to path, or to standard output if path is "-", and reports the
// result.
func exportFile(ctx context.Context, cmd *cobra.Command, s *shell.Session, options bulk.ExportOptions, path string) error {
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()
	times, err := shell.ResolveTimes(cmd, c, "at")
	if err != nil {
		return err
	}
	options.At = times["at"].Until

	job := newEngine(s, c).NewExport(options)
	write := func(w io.Writer) error {
		if err := exportCompressed(ctx, job, strings.ToLower(filepath.Ext(path)), w); err != nil {
			return err
		}
		if job.Progress().Keys == 0 && job.CheckComplete() == nil && options.At.IsZero() {
			return s.CheckHasKeys(ctx, options.Bucket) // create no file for a misspelled bucket
		}
		return nil
	}
	began := time.Now()
	statistics := func() string {
		progress := job.Progress()
		return fmt.Sprintf("%s (%s) in %s, %s/s", shell.Plural(progress.Keys, "key"), shell.Bytes(progress.Bytes), shell.Duration(time.Since(began)), rateText(progress.Keys, began))
	}

	stopProgress := s.StartProgress(func() string { return "export: " + statistics() })
	if path == "-" {
		out := s.Stdout
		if s.IsInteractive() {
			out = &shell.Printer{Session: s}
		}
		lines := bulk.NewExportStream(out, atomicPipeWrite)
		err = write(lines)
		err = cmp.Or(err, lines.End(lastLine(job, options, err)))
	} else {
		err = shell.WriteFileAtomically(path, write)
	}
	stopProgress()
	switch {
	case ctx.Err() != nil:
		return shell.ErrInterrupted
	case err != nil:
		return fmt.Errorf("export: %w", err)
	}

	s.Logf("exported %s", statistics())
	err = job.CheckComplete()
	if err != nil && !errors.Is(err, bulk.ErrIncomplete) {
		return shell.ErrorWithExitCode(shell.ExitFailure, err, "export without --values-only")
	}
	return err
}

// lastLine returns what keeps an import from taking the output of a failed export for complete.
func lastLine(job *bulk.Export, options bulk.ExportOptions, err error) []byte {
	if err == nil || job.Progress().Keys == 0 {
		return nil
	}
	line := bulk.ErrorLine(err.Error())
	if options.ValuesOnly {
		return bytes.TrimSuffix(line, []byte("}\n")) // valid JSON would be taken for a value
	}
	return line
}

// exportCompressed runs an export, with the compression that the file extension implies.
func exportCompressed(ctx context.Context, job *bulk.Export, extension string, w io.Writer) error {
	compressor, err := newCompressor(w, extension)
	if err != nil {
		return fmt.Errorf("compress: %w", err)
	}
	if compressor == nil {
		return job.Run(ctx, w)
	}
	if err := job.Run(ctx, compressor); err != nil {
		return err
	}
	return compressor.Close()
}

// newCompressor returns a compressing writer for a file extension, or nil if the extension implies
// none.
func newCompressor(w io.Writer, extension string) (io.WriteCloser, error) {
	switch extension {
	case ".gz", ".gzip":
		return gzip.NewWriter(w), nil
	case ".zst", ".zstd":
		return zstd.NewWriter(w, zstd.WithEncoderConcurrency(1))
	}
	return nil, nil
}
