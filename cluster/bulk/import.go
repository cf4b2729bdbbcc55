package bulk

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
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
	checkpointInterval     = time.Second            // length of a round if checkpoints are saved
	roundWithoutCheckpoint = 10 * time.Second       // otherwise; each round ends by waiting for all requests
	maxBatchDelay          = 200 * time.Millisecond // after this time, a partial batch of a slow input is sent
	maxBufferedBytes       = 128 << 20              // of all lines in memory; one longer line may be added
	minBufferStep          = 16 << 10               // a batch reserves at least this much of that at a time
	maxBatchLines          = 500                    // lines in one request
	maxBatchBytes          = input.LargeRecord      // approximate size of a request; longer lines get their own
	maxRoundKeyBytes       = 4 << 20                // a round also ends when batchSender.latest has this size
	maxFailureText         = 1000                   // length of the key and of the error of a failed line
	maxRecordedFailures    = 100                    // failed lines that the checkpoint records individually
)

// Limits of an import with Engine.InNode, in bytes.
const (
	limitedBufferedBytes = 4 << 20 // replaces maxBufferedBytes
	limitedZstdWindow    = 8 << 20 // enough for zstd -19
)

// Duplicates says what an import does with a record whose key an earlier record has.
type Duplicates string

// The choices of Duplicates.
const (
	FailDuplicates Duplicates = ""      // the later record fails
	KeepFirst      Duplicates = "first" // it is skipped
	KeepLast       Duplicates = "last"  // it replaces the earlier one
)

// ImportOptions are the options of an import.
type ImportOptions struct {
	Bucket string

	// These are as in input.Options.
	KeyFields, NumberFields, JSONFields []string
	MaxValue                            int

	Duplicates Duplicates
	DryRun     bool   // check the records instead of writing them
	TempDir    string // where a large import remembers its keys; "" means the system's temporary directory
	IsAdmin    bool   // lets an import in a node read the long lines that only an admin can restore

	Write    client.Options // consistency levels
	Parallel int            // maximum number of concurrent requests; at least 1
	RetryFor time.Duration  // how long to retry a batch that makes no progress

	// Resume, unless nil, is the checkpoint of an earlier run. The sources must still begin at their start.
	Resume *Checkpoint
	// SaveCheckpoint, unless nil, is called about once a second, and at the end.
	SaveCheckpoint func(Checkpoint) error
}

// ImportProgress counts what an import has done.
type ImportProgress struct {
	api.ImportResult
	Retries int64 // lines that were sent again, once per attempt

	MayHaveWritten bool // a write of this run has succeeded, or has an unknown outcome
}

// Import stores records as keys. It works in rounds: it reads and sends records for a while, waits until
// all of them are stored, and then advances the checkpoint.
type Import struct {
	engine  Engine
	options ImportOptions
	budget  *budget.Stage // limits the memory of records that are not stored yet
	dryRun  *dryRun       // nil if it writes

	// These belong to the goroutine of Run.
	input        sourceReader
	seen         *keySet
	records      int64     // that were read
	digest       hash.Hash // of those records; nil without checkpoints
	skippedBlank int64     // empty lines before ImportOptions.Resume

	// Counters for Progress.
	stored      atomic.Int64 // keys that were acknowledged
	storedBytes atomic.Int64 // size of the acknowledged values
	blank       atomic.Int64 // empty lines
	expired     atomic.Int64 // records whose values have all expired
	duplicates  atomic.Int64 // records that were skipped or replaced because of their key
	retries     atomic.Int64 // records that were sent again, once per attempt

	mayHaveWritten atomic.Bool // see ImportProgress
	knowsTime      atomic.Bool // see learnClusterTime

	mu         sync.Mutex // guards changes of checkpoint, and reads by other goroutines than that of Run
	checkpoint Checkpoint
}

// RetryTimeoutError ends an import because a line could not be stored within RetryFor.
type RetryTimeoutError struct {
	line     string // see describeLine
	retryFor time.Duration
	lastErr  error
}

// Error names the line and the last error.
func (e RetryTimeoutError) Error() string {
	return fmt.Sprintf("%s was not acknowledged for %v; last error: %v", e.line, e.retryFor, e.lastErr)
}

// Unwrap returns the last error.
func (e RetryTimeoutError) Unwrap() error { return e.lastErr }

// NewImport prepares an import.
func (e Engine) NewImport(sources Sources, options ImportOptions) *Import {
	reading := input.Options{
		KeyFields:     options.KeyFields,
		NumberFields:  options.NumberFields,
		JSONFields:    options.JSONFields,
		MaxValue:      options.MaxValue,
		MaxZstdWindow: zstd.MaxWindowSize,
		IsFromHTTP:    e.InNode,
		Terms:         e.Terms.Input,
	}
	buffered := int64(maxBufferedBytes)
	if e.InNode {
		buffered = limitedBufferedBytes
		reading.MaxZstdWindow = limitedZstdWindow
	}
	if !e.InNode || options.IsAdmin {
		reading.MaxExported = api.MaxMergedRestoreBytes
	}
	im := &Import{
		engine:     e,
		options:    options,
		budget:     budget.NewStage("import_buffer", buffered),
		input:      sourceReader{sources: sources, options: reading},
		seen:       newKeySet(options.TempDir),
		checkpoint: Checkpoint{Options: options.describe()},
	}
	if options.SaveCheckpoint != nil || options.Resume != nil {
		im.digest = sha256.New()
	}
	return im
}

// Progress returns the counts so far. Lines and the failures include those before ImportOptions.Resume.
func (im *Import) Progress() ImportProgress {
	im.mu.Lock()
	defer im.mu.Unlock()
	var failures []api.FailedLine
	for _, failure := range im.checkpoint.Failures {
		failures = append(failures, failure.FailedLine)
	}
	return ImportProgress{
		ImportResult: api.ImportResult{
			Lines:      im.checkpoint.Line,
			Imported:   im.stored.Load(),
			Bytes:      im.storedBytes.Load(),
			Blank:      im.blank.Load(),
			Expired:    im.expired.Load(),
			Duplicates: im.duplicates.Load(),
			Failed:     im.checkpoint.Failed,
			Failures:   failures,
			DryRun:     im.options.DryRun,
		},
		Retries:        im.retries.Load(),
		MayHaveWritten: im.mayHaveWritten.Load(),
	}
}

// Run stores all records. One that can never be stored is not an error: Progress reports it. Run fails if
// a record cannot be stored within RetryFor, if none can be stored, or if reading or saving fails.
func (im *Import) Run(ctx context.Context) error {
	defer im.seen.close()
	readErr := im.prepare(ctx)
	for readErr == nil && ctx.Err() == nil {
		var err error
		readErr, err = im.importRound(ctx)
		if err != nil {
			return err // the checkpoint is unchanged, so the next run repeats this round
		}
		if err := im.advanceCheckpoint(); err != nil {
			return fmt.Errorf("write checkpoint: %w", err)
		}
	}
	switch {
	case readErr == io.EOF:
		return nil
	case ctx.Err() != nil:
		return ErrInterrupted
	}
	return readErr
}

// prepare learns about the bucket, and skips what an earlier run has done.
func (im *Import) prepare(ctx context.Context) error {
	settings, err := im.readSettings(ctx)
	if err != nil {
		return err
	}
	im.input.options.Bucket = settings
	if im.options.DryRun {
		im.dryRun, err = im.newDryRun(ctx, settings)
	}
	if err != nil || im.options.Resume == nil {
		return err
	}
	if err := im.resume(ctx); err != nil {
		return err
	}
	im.mu.Lock()
	defer im.mu.Unlock()
	im.checkpoint = *im.options.Resume
	return nil
}

// advanceCheckpoint records that all records read so far are done, and saves that.
func (im *Import) advanceCheckpoint() error {
	lines, blank := im.input.counts()
	im.blank.Store(blank - im.skippedBlank)
	im.mu.Lock()
	im.checkpoint.Line = lines
	im.checkpoint.Records = im.records
	im.mu.Unlock()
	if im.options.SaveCheckpoint == nil {
		return nil
	}
	saved := im.checkpoint
	saved.Digest = im.currentDigest()
	return im.options.SaveCheckpoint(saved)
}

// readRecord returns the next record, which may be invalid or a repeat. The caller must release its memory.
func (im *Import) readRecord(ctx context.Context) (record, error) {
	memory := im.engine.Memory.NewEvictableGrant(importsUser, im.engine.Evict)
	rec, err := im.input.next(ctx, memory)
	if err == nil && rec.fault == nil {
		err = im.checkForRepeat(&rec)
	}
	if err != nil {
		memory.Release()
		return record{}, err
	}
	im.countRecord(&rec)
	return rec, nil
}

// checkForRepeat marks a record whose key an earlier one has.
func (im *Import) checkForRepeat(rec *record) error {
	first, isRepeat, err := im.seen.add(rec.Key, rec.at)
	if err != nil {
		return fatalError{withAdvice(fmt.Errorf("remember the keys, to find duplicates: %w", err), im.engine.Terms.MoreTempSpace)}
	}
	rec.isRepeat = isRepeat
	if isRepeat && im.options.Duplicates == FailDuplicates {
		rec.fault = duplicateError{key: rec.Key, file: im.input.names[first.source()], first: first, later: rec.at, terms: &im.engine.Terms}
	}
	return nil
}

// duplicateError is the fault of a record whose key an earlier one has.
type duplicateError struct {
	key          string
	file         string // of the earlier one
	first, later position
	terms        *Terms
}

func (e duplicateError) Error() string {
	earlier := fmt.Sprintf("line %d", e.first.line())
	if e.first.source() != e.later.source() {
		earlier += " of " + cmp.Or(e.file, "an earlier file")
	}
	return fmt.Sprintf("duplicate key %.200s: %s has the same key; use %sfirst or last, or repeat %s to join fields", humanize.Quote(e.key), earlier, e.terms.Duplicates, e.terms.Input.KeyField)
}

// importRound reads records for a while, and returns when all of them are stored or have failed
// permanently. readErr is io.EOF or a read error if the input has ended. If err is not nil, some
// records that were read are not stored.
func (im *Import) importRound(ctx context.Context) (readErr, err error) {
	duration := roundWithoutCheckpoint
	if im.options.SaveCheckpoint != nil {
		duration = checkpointInterval
	}
	began := time.Now()
	sender := newBatchSender(ctx, im)

	for time.Since(began) < duration && sender.keyBytes < maxRoundKeyBytes && sender.ctx.Err() == nil {
		rec, err := im.readRecord(sender.ctx)
		if isFatal(err) { // it has consumed a record
			return nil, cmp.Or(sender.wait(), err)
		}
		if err != nil {
			return err, sender.wait()
		}
		if rec.fault != nil {
			im.recordFailure(&rec, rec.fault)
			rec.memory.Release()
			continue
		}
		if rec.isRepeat {
			im.duplicates.Add(1)
		}
		if rec.isRepeat && im.options.Duplicates == KeepFirst {
			rec.memory.Release()
			continue
		}

		isEvictable := rec.memory.IsLarge()
		sender.add(rec)
		if isEvictable {
			break // if the next line waited for it during a slow write, the import would evict itself
		}
	}
	return nil, sender.wait()
}

// recordFailure records a record that can never be stored.
func (im *Import) recordFailure(rec *record, err error) {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.checkpoint.Failed++

	// Batches end in any order, but the failures that come first in the input are kept.
	failures := im.checkpoint.Failures
	i, _ := slices.BinarySearchFunc(failures, rec.at+1, func(f failedRecord, at position) int { return cmp.Compare(f.At, at) })
	if i >= maxRecordedFailures {
		return
	}
	failure := api.FailedLine{File: rec.file, Line: rec.Line, Error: err.Error()}
	if rec.Key != "" {
		failure.Key = strings.Clone(humanize.Quote(rec.Key[:min(len(rec.Key), maxFailureText)]))
	}
	if rejection, ok := errors.AsType[*client.Error](err); ok && rejection.Code != "" {
		// Its own text says that nothing was changed, which could be read as being about the whole import.
		failure.Error = fmt.Sprintf("%s (%d %s)", rejection.Detail, rejection.Status, rejection.Code)
	}
	failure.Error = fmt.Sprintf("%.*s", maxFailureText, failure.Error) // a parser may quote any amount of its input
	failures = slices.Insert(failures, i, failedRecord{failure, rec.at})
	im.checkpoint.Failures = failures[:min(len(failures), maxRecordedFailures)]
}

// DescribeFailure returns a failed line as text.
func DescribeFailure(failure api.FailedLine) string {
	line := describeLine(failure.File, failure.Line)
	if failure.Key != "" {
		line += " (key " + failure.Key + ")"
	}
	return line + ": " + failure.Error
}
