// Package input reads the records of an import from a stream. Its memory is bounded by the largest
// record, and it never waits for input beyond the end of the record that it returns.
//
// Every format is first turned into a sequence of JSON objects, which then become records:
//
//	format.go  the formats, and how one is chosen
//	source.go  decompresses and decodes the input, and cuts it into pieces of a bounded size
//	json.go    the objects of JSON Lines, of arrays and of indented JSON
//	csv.go     the rows of CSV and TSV
//	header.go  turns a row into an object
//	export.go  the record for an object in the format of an export
//	key.go     the key of an object that is itself the value, or an item of a table
package input

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
)

// LargeRecord is the size in bytes above which Next reserves memory for a record.
const LargeRecord = 1 << 20

// maxRecord is the maximum length of a record in bytes. It leaves room for the largest key in base64.
const maxRecord = api.MaxRestoreBytes

// maxIndentation is how many times longer than its value an indented record may be.
const maxIndentation = 4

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
	MaxExported   int    // the length of a record without KeyFields, in bytes; 0 means api.MaxRestoreBytes
	MaxZstdWindow uint64 // in bytes
	IsFromHTTP    bool   // so curl may have removed the line breaks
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

func invalidAt(line int64, err error) error {
	return &InvalidError{fmt.Errorf("line %d: %w", line, err)}
}

// document is a valid JSON object in the input.
type document struct {
	line int64
	text []byte
}

// documentReader reads one format. Its errors are those of Reader.Next.
type documentReader interface {
	next(context.Context, *budget.Grant) (document, error)
}

// Reader reads the records of one input. It must be used by one goroutine.
type Reader struct {
	options   Options
	source    *source
	documents documentReader
	keys      *keyFinder

	records  int64 // so far, including the invalid ones
	lastLine int64 // of the last of them
}

// NewReader returns a reader for an input that may be compressed. It reads the first bytes. It returns
// an *InvalidError if the options do not fit each other or the bucket.
func NewReader(in io.Reader, options Options) (*Reader, error) {
	keys, err := newKeyFinder(options)
	if err == nil {
		err = options.check()
	}
	if err != nil {
		return nil, &InvalidError{err}
	}
	s, err := newSource(in, options.MaxZstdWindow)
	if err != nil {
		return nil, err
	}

	limit := cmp.Or(options.MaxExported, maxRecord)
	if len(options.KeyFields) > 0 && keys.table == nil {
		limit = cmp.Or(options.MaxValue, maxRecord)
	} else if len(options.KeyFields) > 0 {
		limit = maxItemText
	}
	r := &Reader{options: options, source: s, keys: keys}
	switch {
	case options.Format.hasColumns():
		r.documents = newCSVReader(s, limit, options, keys)
	case options.Format == JSON || s.beginsLikeDocument():
		r.documents = &valueReader{source: s, limit: max(limit, min(maxIndentation*limit, maxRecord)), terms: options.Terms}
	default:
		r.documents = &lineReader{source: s, limit: limit, terms: options.Terms}
	}
	return r, nil
}

// check refuses options that do not apply to the format.
func (o Options) check() error {
	hasTypes := len(o.NumberFields)+len(o.JSONFields) > 0
	switch {
	case o.Format.hasColumns() && len(o.KeyFields) == 0:
		return fmt.Errorf("CSV and TSV need %s, with the column that has the key", o.Terms.KeyField)
	case !o.Format.hasColumns() && hasTypes:
		return fmt.Errorf("%s and %s apply only to CSV and TSV: omit them, or set %s to csv or tsv", o.Terms.NumberField, o.Terms.JSONField, o.Terms.Format)
	case o.Format == DynamoDB && o.Bucket.Table == nil:
		return errNeedsTable
	}
	return nil
}

// Line returns the number of lines that have been read, wholly or in part.
func (r *Reader) Line() int64 {
	if r.source.midLine {
		return r.source.line()
	}
	return r.source.breaks
}

// Blank returns the number of empty lines and rows that have been skipped.
func (r *Reader) Blank() int64 { return r.source.blank }

// Next returns the next record, or io.EOF after the last one. After an error other than a *RecordError,
// it must not be called again.
//
// It adds a record of more than LargeRecord bytes to memory while that arrives, which may block. The caller
// releases memory, also after an error. memory may be nil.
func (r *Reader) Next(ctx context.Context, memory *budget.Grant) (Record, error) {
	rec, err := r.next(ctx, memory)
	r.records++
	line := rec.Line
	if failure, ok := errors.AsType[*RecordError](err); ok {
		line = failure.Line
		if line == r.lastLine { // an array can be one line
			failure.Err = fmt.Errorf("%w (record %d of the file)", failure.Err, r.records)
		}
	}
	r.lastLine = line
	return rec, err
}

func (r *Reader) next(ctx context.Context, memory *budget.Grant) (Record, error) {
	doc, err := r.documents.next(ctx, memory)
	if err != nil {
		return Record{}, err
	}
	rec, err := r.parse(doc.text)
	if err != nil {
		return Record{}, &RecordError{doc.line, err}
	}
	const overhead = 256 // bytes of memory per version, besides the text
	rec.Line = doc.line
	rec.Size = int64(len(doc.text) + overhead*len(rec.Values))
	return rec, nil
}

// parse returns the record for a JSON object. It may refer to the object's memory.
func (r *Reader) parse(object []byte) (Record, error) {
	var wire []byte
	if r.keys.table != nil {
		wire = exportedItem(object)
	}
	switch {
	case bytes.HasPrefix(object, []byte(ErrorLinePrefix)):
		return Record{}, errors.New("the export that wrote this file failed here, so keys are missing: export the bucket again")
	case wire != nil:
		var err error
		object, err = storedItem(wire)
		if err != nil {
			return Record{}, err
		}
	case r.options.Format == DynamoDB:
		return Record{}, errors.New(`not an object with the single field "Item": import the data files of a full export in the format DynamoDB JSON`)
	case len(r.options.KeyFields) == 0:
		return r.parseExported(object)
	}
	key, err := r.keys.keyOf(object)
	return Record{Key: key, Values: []api.Value{{Data: object, ContentType: "application/json"}}, IsNew: true}, err
}
