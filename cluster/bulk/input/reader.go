// Package input reads the records of an import from a stream. Its memory is bounded by the largest
// record, and it never waits for input beyond the end of the record that it returns.
package input

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/humanize"
)

// LargeRecord is the size in bytes above which Next reserves memory for a record.
const LargeRecord = 1 << 20

// maxItemLine is ten times DynamoDB's limit for an item. A longer line is not parsed as one, which takes
// many times its size in memory.
const maxItemLine = 4 << 20

// Options say how to read an input.
type Options struct {
	Format Format
	// KeyFields, unless empty, make each whole record a value, and these fields of it the key. Otherwise
	// the records have the format of an export, or of DynamoDB's.
	KeyFields    []string
	NumberFields []string // columns of CSV or TSV whose cells are numbers
	JSONFields   []string // columns whose cells are JSON

	Bucket api.Bucket // the target's settings, for its group delimiter and its table
	// MaxValue is the size limit of a value in bytes, or 0 if it is unknown. With KeyFields, longer
	// records are refused without being held in memory.
	MaxValue      int
	MaxZstdWindow uint64 // in bytes
	Terms         Terms
}

// Terms are the names of the options in the user's interface, for errors.
type Terms struct {
	Format, KeyField, NumberField, JSONField string
}

// Record is a key with its values.
type Record struct {
	Line   int64 // on which it begins, from 1; records of a JSON array may share a line
	Key    string
	Values []api.Value // newest first; at least one
	Size   int64       // estimated memory use, in bytes

	// IsNew marks a single value that is to be written with a put, so that TTL or else the bucket's TTL
	// applies. Other records are saved versions, to be restored with their own expiry.
	IsNew bool
	TTL   string // as in api.Operation; only with IsNew
}

// RecordError is a fault of one record. The reader can continue after it.
type RecordError struct {
	Line int64
	Err  error
}

// Error names the line and the cause.
func (e *RecordError) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }

// Unwrap returns the cause.
func (e *RecordError) Unwrap() error { return e.Err }

// InvalidError is a fault of the options or of the input that ends the reading. Its message is complete.
type InvalidError struct{ error }

// Reader reads the records of one input. It must be used by one goroutine.
type Reader struct {
	options Options
	lines   *lineReader
	keyOf   keyFunc // nil without key fields
	blank   int64
}

// NewReader returns a reader for an input that may be compressed. It may read the first bytes. It returns
// an *InvalidError if the options do not fit each other or the bucket.
func NewReader(in io.Reader, options Options) (*Reader, error) {
	keyOf, err := chooseKeyFunc(options)
	if err != nil {
		return nil, &InvalidError{err}
	}
	lines, err := newLineReader(in, options.MaxZstdWindow)
	if err != nil {
		return nil, err
	}
	return &Reader{options: options, lines: lines, keyOf: keyOf}, nil
}

// Line returns the number of lines that have been read.
func (r *Reader) Line() int64 { return r.lines.line }

// Offset returns the number of bytes that have been read, after decompression.
func (r *Reader) Offset() int64 { return r.lines.offset }

// Blank returns the number of empty lines that have been skipped.
func (r *Reader) Blank() int64 { return r.blank }

// Next returns the next record, or io.EOF after the last one. After an error other than a *RecordError,
// it must not be called again.
//
// It adds a record of more than LargeRecord bytes to memory while that arrives, which may block. The caller
// releases memory, also after an error. memory may be nil.
func (r *Reader) Next(ctx context.Context, memory *budget.Reservation) (Record, error) {
	limit := maxLine
	if r.keyOf != nil {
		limit = cmp.Or(r.options.MaxValue, maxLine)
	}
	for ctx.Err() == nil {
		line, err := r.lines.readLine(ctx, limit, memory)
		if errors.Is(err, errLongLine) {
			return Record{}, &RecordError{r.lines.line, err}
		}
		if err != nil {
			return Record{}, err
		}
		if len(bytes.TrimSpace(line)) == 0 {
			r.blank++
			memory.Release()
			continue
		}
		rec, err := parseRecord(line, r.keyOf)
		if errors.Is(err, errNoKey) {
			err = fmt.Errorf("%w: use %s if each whole line is a value", err, r.options.Terms.KeyField)
		}
		if err != nil {
			return Record{}, &RecordError{r.lines.line, err}
		}
		rec.Line = r.lines.line
		rec.IsNew = r.keyOf != nil
		return rec, nil
	}
	return Record{}, ctx.Err()
}

// chooseKeyFunc returns how to find the key of a line. In a table, the schema determines it.
func chooseKeyFunc(options Options) (keyFunc, error) {
	if len(options.KeyFields) == 0 {
		return nil, nil
	}
	field := options.KeyFields[0]
	if options.Bucket.Table == nil {
		return func(line []byte) (string, error) { return keyFromJSONField(line, field) }, nil
	}
	table, err := schema.Decode(string(options.Bucket.Table))
	if err != nil {
		return nil, fmt.Errorf("read the schema of a table, which may need a newer version of rondo: %w", err)
	}
	if partitionKey := table.Key.Names()[0]; field != partitionKey {
		return nil, fmt.Errorf("the bucket is a DynamoDB table: use %s %s, which is its partition key", options.Terms.KeyField, humanize.ShellQuote(partitionKey))
	}
	return func(line []byte) (string, error) {
		if len(line) > maxItemLine {
			return "", fmt.Errorf("the line has %d bytes, which is too large for an item", len(line))
		}
		key, err := table.StorageKeyOfValue(line)
		if err != nil {
			return "", cmp.Or(unmarshalJSON(line, &struct{}{}), err) // a wrong format is the better explanation
		}
		return key, nil
	}, nil
}
