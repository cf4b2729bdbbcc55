package bulk

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk/input"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/humanize"
)

// Limits of an import.
const (
	checkpointInterval     = time.Second       // length of a round if checkpoints are saved
	roundWithoutCheckpoint = 10 * time.Second  // otherwise; each round ends by waiting for all requests
	maxBatchDelay          = time.Second       // after this time, a partial batch of a slow input is sent
	maxBufferedBytes       = 128 << 20         // of all lines in memory; one longer line may be added
	maxBatchLines          = 500               // lines in one request
	maxBatchBytes          = input.LargeRecord // approximate size of a request; longer lines get their own
	maxRoundKeyBytes       = 4 << 20           // a round also ends when its set of keys has this size
	maxFailureText         = 1000              // length of the key and of the error of a failed line
	maxRecordedFailures    = 100               // failed lines that the checkpoint records individually
)

// Limits of an import with Engine.InNode, in bytes.
const (
	limitedBufferedBytes = 4 << 20 // replaces maxBufferedBytes
	limitedZstdWindow    = 8 << 20 // enough for zstd -19
)

// ImportOptions are the options of an import.
type ImportOptions struct {
	Bucket string
	// KeyField, unless empty, makes each whole line a value, and this field of it the key. Otherwise the
	// lines have the format of Export.
	KeyField string
	// MaxValue is the nodes' size limit of a value in bytes, or 0 if it is unknown. With KeyField, longer
	// lines are refused without being held in memory.
	MaxValue int

	Write    client.Options // consistency levels
	Parallel int            // maximum number of concurrent requests; at least 1
	RetryFor time.Duration  // how long to retry a batch that makes no progress

	// Resume is the checkpoint of an earlier run, at whose offset the input is positioned.
	Resume Checkpoint
	// SaveCheckpoint, unless nil, is called about once a second, and at the end.
	SaveCheckpoint func(Checkpoint) error
}

// ImportProgress counts what an import has done.
type ImportProgress struct {
	api.ImportResult
	Offset  int64 // bytes that were read, after decompression
	Retries int64 // lines that were sent again, once per attempt

	MayHaveWritten bool // a write of this run has succeeded, or has an unknown outcome
}

// Import stores lines of JSON as keys. It works in rounds: it reads and sends lines for a while,
// waits until all of them are stored, and then advances the checkpoint.
type Import struct {
	engine     Engine
	options    ImportOptions
	in         *bufio.Reader
	compressed bool
	reader     *input.Reader
	budget     *budget.Budget // limits the memory of lines that are not stored yet

	// Counters for Progress.
	readOffset  atomic.Int64 // position in the uncompressed input
	stored      atomic.Int64 // lines that were acknowledged
	storedBytes atomic.Int64 // size of their values
	blank       atomic.Int64 // empty lines
	expired     atomic.Int64 // lines whose values have all expired
	retries     atomic.Int64 // lines that were sent again, once per attempt

	sample         atomic.Pointer[SampleKey] // the first key that this run stored
	mayHaveWritten atomic.Bool               // see ImportProgress
	knowsTime      atomic.Bool               // see learnClusterTime

	mu         sync.Mutex // guards changes of checkpoint, and reads by other goroutines than that of Run
	checkpoint Checkpoint
}

// RetryTimeoutError ends an import because a line could not be stored within RetryFor.
type RetryTimeoutError struct {
	line     int64
	retryFor time.Duration
	lastErr  error
}

// Error names the line and the last error.
func (e RetryTimeoutError) Error() string {
	return fmt.Sprintf("line %d was not acknowledged for %v; last error: %v", e.line, e.retryFor, e.lastErr)
}

// Unwrap returns the last error.
func (e RetryTimeoutError) Unwrap() error { return e.lastErr }

// NewImport prepares an import. It reads the first bytes of the input, to detect gzip and zstd. Reads
// should fail once the context of Run has ended.
func (e Engine) NewImport(in io.Reader, options ImportOptions) (*Import, error) {
	buffered := int64(maxBufferedBytes)
	if e.InNode {
		buffered = limitedBufferedBytes
	}
	im := &Import{engine: e, options: options, in: bufio.NewReader(in), budget: budget.New("import_buffer", buffered), checkpoint: options.Resume}
	im.compressed = input.IsCompressed(im.in)
	return im, nil
}

// openReader prepares the reading of the input.
func (im *Import) openReader(ctx context.Context) (err error) {
	options := input.Options{MaxValue: im.options.MaxValue, MaxZstdWindow: zstd.MaxWindowSize, Terms: im.engine.Terms.Input}
	if im.engine.InNode {
		options.MaxZstdWindow = limitedZstdWindow
	}
	if im.options.KeyField != "" {
		options.KeyFields = []string{im.options.KeyField}
		options.Bucket, err = im.readSettings(ctx)
		if err != nil {
			return err
		}
	}
	im.reader, err = input.NewReader(im.in, options)
	if errors.As(err, new(*input.InvalidError)) {
		return invalid(err)
	}
	return err
}

// IsCompressed reports whether the input is compressed, so that offsets are not positions in it.
func (im *Import) IsCompressed() bool { return im.compressed }

// Progress returns the counts so far. Lines and the failures include those before ImportOptions.Resume.
func (im *Import) Progress() ImportProgress {
	im.mu.Lock()
	defer im.mu.Unlock()
	return ImportProgress{
		ImportResult: api.ImportResult{
			Lines:    im.checkpoint.Line,
			Imported: im.stored.Load(),
			Bytes:    im.storedBytes.Load(),
			Blank:    im.blank.Load(),
			Expired:  im.expired.Load(),
			Failed:   im.checkpoint.Failed,
			Failures: slices.Clone(im.checkpoint.Failures),
		},
		Offset:         im.readOffset.Load(),
		Retries:        im.retries.Load(),
		MayHaveWritten: im.mayHaveWritten.Load(),
	}
}

// Run stores all lines. A line that can never be stored is not an error: Progress reports it. Run fails
// if a line cannot be stored within RetryFor, if no line can be stored, or if reading or saving fails.
func (im *Import) Run(ctx context.Context) error {
	if err := im.openReader(ctx); err != nil {
		return err
	}
	for {
		readErr, err := im.importRound(ctx)
		if err != nil {
			return err // the checkpoint is unchanged, so the next run repeats this round
		}
		if err := im.advanceCheckpoint(); err != nil {
			return fmt.Errorf("write checkpoint: %w", err)
		}

		switch {
		case readErr == io.EOF:
			return nil
		case ctx.Err() != nil:
			return ErrInterrupted
		case errors.Is(readErr, io.ErrUnexpectedEOF):
			return errors.New("the compressed input is truncated: get the complete file, and import it again")
		case errors.As(readErr, new(*input.InvalidError)):
			return invalid(readErr)
		case readErr != nil:
			return fmt.Errorf("read input after line %d: %w", im.options.Resume.Line+im.reader.Line(), readErr)
		}
	}
}

// advanceCheckpoint records that all lines read so far are done, and saves that.
func (im *Import) advanceCheckpoint() error {
	im.mu.Lock()
	im.checkpoint.Offset = im.options.Resume.Offset + im.reader.Offset()
	im.checkpoint.Line = im.options.Resume.Line + im.reader.Line()
	im.checkpoint.Sample = cmp.Or(im.checkpoint.Sample, im.sample.Load())
	im.mu.Unlock()
	if im.options.SaveCheckpoint == nil {
		return nil
	}
	return im.options.SaveCheckpoint(im.checkpoint)
}

// readRecord reads and parses the next line. If that is invalid, it counts it, and ok is false.
// Otherwise the caller must release the record's memory.
func (im *Import) readRecord(ctx context.Context) (rec record, ok bool, err error) {
	memory := im.engine.Memory.NewReservation(im.engine.Evict)
	defer func() {
		if !ok {
			memory.Release()
		}
	}()

	next, err := im.reader.Next(ctx, memory)
	im.readOffset.Store(im.options.Resume.Offset + im.reader.Offset())
	im.blank.Store(im.reader.Blank())
	if failure, ok := errors.AsType[*input.RecordError](err); ok {
		im.recordFailure(im.options.Resume.Line+failure.Line, "", failure.Err)
		return record{}, false, nil
	}
	if err != nil {
		return record{}, false, err
	}
	next.Line += im.options.Resume.Line
	return record{Record: next, memory: memory}, true, nil
}

// importRound reads lines for a while, and returns when all of them are stored or have failed
// permanently. readErr is io.EOF or a read error if the input has ended. If err is not nil, some
// lines that were read are not stored.
func (im *Import) importRound(ctx context.Context) (readErr, err error) {
	duration := roundWithoutCheckpoint
	if im.options.SaveCheckpoint != nil {
		duration = checkpointInterval
	}
	began := time.Now()
	sender := newBatchSender(ctx, im)

	for time.Since(began) < duration && sender.keyBytes < maxRoundKeyBytes && sender.ctx.Err() == nil {
		rec, ok, err := im.readRecord(sender.ctx)
		if err != nil {
			return err, sender.wait()
		}
		if !ok {
			continue
		}

		// Lines with the same key must be stored in order, so finish the earlier one first.
		if sender.keys[rec.Key] {
			if err := sender.wait(); err != nil {
				rec.memory.Release()
				return nil, err
			}
			sender = newBatchSender(ctx, im)
		}
		hasOverdraft := rec.memory.HasOverdraft()
		sender.add(rec)
		if hasOverdraft {
			break // if the next line queued for it during a slow write, the import would evict itself
		}
	}
	return nil, sender.wait()
}

// recordFailure records a line that can never be stored. key is empty if it is unknown.
func (im *Import) recordFailure(line int64, key string, err error) {
	if key != "" {
		key = humanize.Quote(key[:min(len(key), maxFailureText)])
	}
	reason := err.Error()
	if rejection, ok := errors.AsType[*client.Error](err); ok && rejection.Code != "" {
		// Its own text says that nothing was changed, which could be read as being about the whole import.
		reason = fmt.Sprintf("%s (%d %s)", rejection.Detail, rejection.Status, rejection.Code)
	}
	reason = fmt.Sprintf("%.*s", maxFailureText, reason) // a parser may quote any amount of its input

	im.mu.Lock()
	defer im.mu.Unlock()
	im.checkpoint.Failed++

	// Batches end in any order, but the failures with the lowest line numbers are kept.
	failures := im.checkpoint.Failures
	i, _ := slices.BinarySearchFunc(failures, line, func(f api.FailedLine, line int64) int { return cmp.Compare(f.Line, line) })
	if i < maxRecordedFailures {
		failures = slices.Insert(failures, i, api.FailedLine{Line: line, Key: strings.Clone(key), Error: reason})
		im.checkpoint.Failures = failures[:min(len(failures), maxRecordedFailures)]
	}
}
