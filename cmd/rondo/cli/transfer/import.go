package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cluster/bulk/input"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const importHelp = `Import keys from files or from standard input, with parallel requests. It reads
JSON Lines, JSON arrays, CSV, TSV and DynamoDB's export to S3, plain or
compressed with gzip or zstd. The name of each file chooses its format, and
--format overrides that. FILE may be the directory of an export of DynamoDB.

With --key-field, each whole record is stored as a value, that field is its key,
and the bucket's TTL applies. Otherwise the records must have the format of
"rondo export": {"key":"k","value":…,"content_type":"application/json"}.

Records that can never be stored, such as invalid JSON or a key that an earlier
record has, are listed with their lines. The others are imported, and the exit
code is 1. --dry-run finds them without writing. To find duplicates among more
than about 80,000 keys, a temporary file in TMPDIR takes up to 60 bytes per key.

If the cluster is unavailable, each write is retried on every node in turn for
--retry-for; then the import stops with exit code 4. Writes are blind (they
carry no context), so a retry replaces the earlier attempt, but also any
concurrent write to that key. Import only into keys that no other client is
writing. If a node fails before it has replicated a write, or stalls for longer
than --timeout (default 20s), the key can get two equal siblings.

With --resume, progress is recorded in a checkpoint file every second. The same
command then reads the input from its start, and continues where it has stopped.
It refuses if that part of the input or the options have changed, or if a sample
of 64 imported keys shows that the bucket has lost them.

For the formats and the limits, see docs/api/export.md.`

const importExamples = `  rondo import packages packages.ndjson --key-field Package
  rondo import orders eu.csv us.csv --key-field tenant --key-field id --number-field total --dry-run
  rondo import packages dump.ndjson.gz --resume dump.checkpoint --node http://n1:7070,http://n2:7070`

// importer is one run of "rondo import".
type importer struct {
	options        bulk.ImportOptions
	checkpointPath string // --resume; "" = do not save the checkpoint
	files          importFiles
}

// NewImportCommand returns the command "rondo import".
func NewImportCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "import BUCKET [FILE|-]...",
		Short:   "Import keys from JSON, CSV or TSV files",
		Long:    importHelp,
		Example: importExamples,
		Args:    cobra.MinimumNArgs(1),
	}
	im := &importer{}
	options := &im.options
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringArrayVar(&options.KeyFields, "key-field", nil, "use this `FIELD` or path of each record as the key, and the whole record as the value; repeat it to join fields")
	format := flags.String("format", "", "read the input in this `FORMAT`: jsonl, json, csv, tsv or dynamodb (default: by the file's name, or jsonl)")
	flags.StringArrayVar(&options.NumberFields, "number-field", nil, "store the cells of this `COLUMN` of CSV or TSV as numbers (repeatable)")
	flags.StringArrayVar(&options.JSONFields, "json-field", nil, "store the cells of this `COLUMN` of CSV or TSV as JSON (repeatable)")
	flags.StringVar((*string)(&options.Duplicates), "duplicates", "", "`WHICH` of the records with the same key to keep: first or last (default: fail)")
	flags.BoolVar(&options.DryRun, "dry-run", false, "check the input, and write nothing")
	flags.IntVar(&options.Parallel, "parallel", 8, "send `N` requests concurrently, of up to 500 lines each")
	flags.StringVar(&im.checkpointPath, "resume", "", "record progress in the checkpoint `FILE`, and continue from it if it exists")
	flags.DurationVar(&options.RetryFor, "retry-for", 2*time.Minute, "how long to retry a line while the cluster is unavailable")
	levels := shell.AddConsistencyFlags(flags, shell.Writes)

	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		options.Bucket = args[0]
		options.Write = *levels
		if flags.Changed("format") {
			im.files.format, err = input.ParseFormat(*format)
		}
		if err := errors.Join(err, im.checkFlags(), im.files.find(args[1:])); err != nil {
			return shell.UsageError(err)
		}
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		return commandError(im.run(ctx, s))
	}
	return cmd
}

func (im *importer) checkFlags() error {
	options := &im.options
	switch {
	case options.Parallel < 1 || options.Parallel > 4096:
		return fmt.Errorf("--parallel %d: use 1 to 4096", options.Parallel)
	case !slices.Contains([]bulk.Duplicates{bulk.FailDuplicates, bulk.KeepFirst, bulk.KeepLast}, options.Duplicates):
		return fmt.Errorf("--duplicates %q: use first or last", options.Duplicates)
	case options.DryRun && im.checkpointPath != "":
		return errors.New("--dry-run checks the whole input: omit --resume")
	}
	return nil
}

// run imports the files, and reports the result.
func (im *importer) run(ctx context.Context, s *shell.Session) error {
	// The client's limit on bytes grows with its slots, and must leave room for --parallel batches of 2 MiB.
	const slotsPerBatch = 16
	c, err := s.Dial(slotsPerBatch * im.options.Parallel)
	if err != nil {
		return err
	}
	defer c.Close()
	if im.checkpointPath != "" {
		im.options.SaveCheckpoint = func(c bulk.Checkpoint) error { return saveCheckpoint(im.checkpointPath, c) }
		im.options.Resume, err = loadCheckpoint(im.checkpointPath)
		if err != nil {
			return err
		}
	}
	if im.options.Resume != nil {
		s.Logf("import: continuing after line %s, if the input and the bucket match %s", shell.FormatCount(im.options.Resume.Line), im.checkpointPath)
	}

	defer im.files.close()
	job := newEngine(s, c).NewImport(func() (bulk.Source, error) { return im.files.next(ctx, s) }, im.options)
	began := time.Now()
	stopProgress := s.StartProgress(func() string { return im.progressText(job.Progress(), began) })
	err = job.Run(ctx)
	stopProgress()
	if failure, ok := errors.AsType[*bulk.Error](err); ok && failure.Kind == bulk.Invalid && job.Progress().Lines == 0 {
		return err // it has not begun
	}
	return im.printSummary(s, job.Progress(), began, err)
}

// progressText returns the progress line, with the remaining time if the size of the input is known.
func (im *importer) progressText(progress bulk.ImportProgress, began time.Time) string {
	offset := im.files.read.Load()
	size := im.files.size
	stored := progress.Imported
	text := fmt.Sprintf("import: %s, %s/s, %s", shell.Plural(stored, "record"), rateText(stored, began), shell.Bytes(offset))

	bytesPerSecond := shell.RatePerSecond(offset, began)
	if size > 0 && bytesPerSecond > 0 {
		remaining := time.Duration(float64(size-offset) / bytesPerSecond * float64(time.Second))
		text += fmt.Sprintf(" of %s (%d %%), %s left", shell.Bytes(size), 100*offset/size, shell.Duration(remaining))
	}
	return text + fmt.Sprintf(", %d failed, %d retries", progress.Failed, progress.Retries)
}

// printSummary prints the failed lines and a summary. It returns the command's error, given that of
// the import.
func (im *importer) printSummary(s *shell.Session, progress bulk.ImportProgress, began time.Time, err error) error {
	failed := progress.Failed
	failures := progress.Failures
	for _, failure := range failures[:min(len(failures), bulk.MaxListedFailures)] {
		s.Logf("%s", bulk.DescribeFailure(failure))
	}
	if failed > bulk.MaxListedFailures {
		s.Logf("… and %s more failed lines", shell.FormatCount(failed-bulk.MaxListedFailures))
	}

	stored := progress.Imported
	verb := "imported"
	if progress.DryRun {
		verb = "dry run: would import"
	}
	s.Logf("%s %s (%s) in %s, %s/s; %s failed, %s blank, %s retries",
		verb, shell.Plural(stored, "record"), shell.Bytes(progress.Bytes), shell.Duration(time.Since(began)), rateText(stored, began),
		shell.FormatCount(failed), shell.FormatCount(progress.Blank), shell.FormatCount(progress.Retries))
	if progress.Duplicates > 0 {
		s.Logf("skipped %s: of the records with the same key, the %s is kept", shell.Plural(progress.Duplicates, "duplicate"), im.options.Duplicates)
	}
	if expired := progress.Expired; expired > 0 {
		s.Logf("skipped %s: they have expired", shell.Plural(expired, "record"))
	}

	next := "run it again with --resume FILE, so that it can continue if it stops"
	if im.checkpointPath != "" {
		next = "run the same command to continue after line " + shell.FormatCount(progress.Lines)
	}
	switch {
	case errors.As(err, new(bulk.RetryTimeoutError)):
		return shell.ErrorWithExitCode(shell.ExitUnavailable, err, "rondo status shows what is down; then "+next)
	case errors.Is(err, bulk.ErrInterrupted):
		return shell.ErrorWithExitCode(shell.ExitFailure, err, next)
	case err == nil && failed > 0:
		return shell.SilentExitError(shell.ExitFailure)
	}
	return err
}
