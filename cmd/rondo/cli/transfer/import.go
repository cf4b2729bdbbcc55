package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const importHelp = `Import keys from a file or from standard input, one JSON document per line, with
parallel requests. gzip and zstd input is decompressed automatically.

With --key-field, each whole line is stored unchanged as a value, that field is
its key, and the bucket's TTL applies. Otherwise the lines must have the format
of "rondo export": {"key":"k","value":…,"content_type":"application/json"}.
Values without "expires" never expire, and expired values are skipped.

If the cluster is unavailable, each write is retried on every node in turn for
--retry-for; then the import stops with exit code 4. Writes are blind (they
carry no context), so a retry replaces the earlier attempt, but also any
concurrent write to that key. Import only into keys that no other client is
writing. If a node fails before it has replicated a write, or stalls for longer
than --timeout (default 20s), the key can get two equal siblings.

With --resume, progress is recorded in a checkpoint file, which is synced every
second and at the end. After a crash or a power failure, the same command
continues from the checkpoint and repeats at most the last second. Lines that
can never be stored, such as invalid JSON or too long a key, are listed with
their line numbers, and the exit code is 1.

For all fields of a line, and the limits, see docs/api/export.md.`

const importExamples = `  rondo import packages packages.ndjson --key-field Package
  rondo import packages dump.ndjson --resume dump.checkpoint --node http://n1:7070,http://n2:7070
  rondo import packages dump.ndjson.gz`

// importer is one run of "rondo import".
type importer struct {
	// The flags.
	options        *client.Options // consistency levels
	parallel       int             // maximum number of concurrent requests
	retryFor       time.Duration
	checkpointPath string // --resume; "" = do not save the checkpoint

	client     *client.Client
	file       *os.File // the input, or nil for standard input
	inputSize  int64    // in bytes; 0 = unknown
	checkpoint checkpoint
}

// NewImportCommand returns the command "rondo import".
func NewImportCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "import BUCKET [FILE|-]",
		Short:   "Import keys from an NDJSON file",
		Long:    importHelp,
		Example: importExamples,
		Args:    cobra.RangeArgs(1, 2),
	}
	im := &importer{}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&im.checkpoint.KeyField, "key-field", "", "use this JSON `FIELD` of each line as the key, and the whole line as the value")
	flags.IntVar(&im.parallel, "parallel", 8, "send `N` requests concurrently, of up to 500 lines each")
	flags.StringVar(&im.checkpointPath, "resume", "", "record progress in the checkpoint `FILE`, and continue from it if it exists")
	flags.DurationVar(&im.retryFor, "retry-for", 2*time.Minute, "how long to retry a line while the cluster is unavailable")
	im.options = shell.AddConsistencyFlags(flags, shell.Writes)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		path := fileArgument(args)
		if im.parallel < 1 || im.parallel > 4096 {
			return shell.UsageError(fmt.Errorf("--parallel %d: use 1 to 4096", im.parallel))
		}
		if path == "-" && im.checkpointPath != "" {
			return shell.UsageError(errors.New("--resume needs a FILE: standard input is not seekable"))
		}
		im.checkpoint.Bucket = args[0]
		ctx, stop := shell.CancelOnInterrupt(cmd.Context(), 0)
		defer stop()
		return commandError(im.importFile(ctx, s, path))
	}
	return cmd
}

// importFile imports the file at path, or standard input if path is "-".
func (im *importer) importFile(ctx context.Context, s *shell.Session, path string) error {
	// The client's limit on bytes grows with its slots, and must leave room for --parallel batches of 2 MiB.
	const slotsPerBatch = 16
	c, err := s.Dial(slotsPerBatch * im.parallel)
	if err != nil {
		return err
	}
	defer c.Close()
	im.client = c
	if path == "-" {
		return im.importStream(ctx, s, newCancelableReader(ctx, s.StdinWithPrompt("the lines")))
	}

	im.file, err = os.Open(path)
	if err != nil {
		return shell.UsageError(fmt.Errorf("open input: %w", err))
	}
	defer im.file.Close()
	if info, err := im.file.Stat(); err == nil && info.Mode().IsRegular() {
		im.inputSize = info.Size()
	}
	if im.checkpointPath != "" {
		if err := im.resumeFromCheckpoint(ctx); err != nil {
			return err
		}
	}
	return im.importStream(ctx, s, im.file)
}

// resumeFromCheckpoint loads and validates the checkpoint, and positions the input file after it.
func (im *importer) resumeFromCheckpoint(ctx context.Context) error {
	if err := im.checkpoint.load(im.checkpointPath, im.file); err != nil {
		return err
	}
	if err := im.checkpoint.CheckSameCluster(ctx, im.client, im.checkpoint.Bucket, im.checkpointPath); err != nil {
		return err
	}
	if _, err := im.file.Seek(im.checkpoint.Offset, io.SeekStart); err != nil {
		return fmt.Errorf("read input: %w", err)
	}
	return nil
}

func (im *importer) saveCheckpoint(progress bulk.Checkpoint) error {
	im.checkpoint.Checkpoint = progress
	return im.checkpoint.save(im.checkpointPath, im.file)
}

// importStream imports the lines of input, which is positioned at the checkpoint, and reports the
// result.
func (im *importer) importStream(ctx context.Context, s *shell.Session, input io.Reader) error {
	startOffset := im.checkpoint.Offset
	options := bulk.ImportOptions{
		Bucket:   im.checkpoint.Bucket,
		KeyField: im.checkpoint.KeyField,
		Write:    *im.options,
		Parallel: im.parallel,
		RetryFor: im.retryFor,
		Resume:   im.checkpoint.Checkpoint,
	}
	if im.checkpointPath != "" {
		options.SaveCheckpoint = im.saveCheckpoint
	}
	job, err := newEngine(s, im.client).NewImport(input, options)
	if err != nil {
		return err
	}
	if job.IsCompressed() && im.checkpointPath != "" {
		return shell.UsageError(errors.New("--resume needs an uncompressed file: a compressed one is not seekable"))
	}
	if job.IsCompressed() {
		im.inputSize = 0 // the uncompressed size is unknown
	}
	if startOffset > 0 {
		s.Logf("import: continuing after line %s (%s)", shell.FormatCount(im.checkpoint.Line), shell.Bytes(startOffset))
	}

	began := time.Now()
	stopProgress := s.StartProgress(func() string { return im.progressText(job.Progress(), began, startOffset) })
	err = job.Run(ctx)
	stopProgress()
	return im.printSummary(s, job.Progress(), began, err)
}

// newCancelableReader wraps a stream so that reads fail when ctx ends. A read from a terminal or a
// pipe cannot be cancelled, so the goroutine that performs it may live until the process exits.
func newCancelableReader(ctx context.Context, stream io.Reader) io.Reader {
	reader, writer := io.Pipe()
	go func() {
		_, err := io.Copy(writer, stream)
		writer.CloseWithError(err)
	}()
	context.AfterFunc(ctx, func() { reader.CloseWithError(bulk.ErrInterrupted) })
	return reader
}

// progressText returns the progress line, with the remaining time if the size of the input is known.
func (im *importer) progressText(progress bulk.ImportProgress, began time.Time, startOffset int64) string {
	offset := progress.Offset
	stored := progress.Imported
	text := fmt.Sprintf("import: %s, %s/s, %s", shell.Plural(stored, "record"), rateText(stored, began), shell.Bytes(offset))

	bytesPerSecond := shell.RatePerSecond(offset-startOffset, began)
	if im.inputSize > 0 && bytesPerSecond > 0 {
		remaining := time.Duration(float64(im.inputSize-offset) / bytesPerSecond * float64(time.Second))
		text += fmt.Sprintf(" of %s (%d %%), %s left", shell.Bytes(im.inputSize), 100*offset/im.inputSize, shell.Duration(remaining))
	}
	return text + fmt.Sprintf(", %d failed, %d retries", progress.Failed, progress.Retries)
}

// printSummary prints the failed lines and a summary. It returns the command's error, given that of
// the import.
func (im *importer) printSummary(s *shell.Session, progress bulk.ImportProgress, began time.Time, err error) error {
	failed := progress.Failed
	failures := progress.Failures
	for _, failure := range failures[:min(len(failures), bulk.MaxListedFailures)] {
		if failure.Key == "" {
			s.Logf("line %d: %s", failure.Line, failure.Error)
			continue
		}
		s.Logf("line %d (key %s): %s", failure.Line, failure.Key, failure.Error)
	}
	if failed > bulk.MaxListedFailures {
		s.Logf("… and %s more failed lines", shell.FormatCount(failed-bulk.MaxListedFailures))
	}

	stored := progress.Imported
	s.Logf("imported %s (%s) in %s, %s/s; %s failed, %s blank, %s retries",
		shell.Plural(stored, "record"), shell.Bytes(progress.Bytes), shell.Duration(time.Since(began)), rateText(stored, began),
		shell.FormatCount(failed), shell.FormatCount(progress.Blank), shell.FormatCount(progress.Retries))
	if expired := progress.Expired; expired > 0 {
		s.Logf("skipped %s: they have expired", shell.Plural(expired, "record"))
	}

	next := "run it again with --resume FILE, so that it can continue if it stops"
	if im.checkpointPath != "" {
		next = "run the same command to continue after line " + shell.FormatCount(im.checkpoint.Line)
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
