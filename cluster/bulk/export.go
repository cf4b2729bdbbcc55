package bulk

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/bulk/input"
	"github.com/rondodb/rondo/internal/humanize"
)

// exportAttempts is how many times an export requests a page before it gives up.
const exportAttempts = 6

// exportBuffer is the size in bytes up to which an export combines lines into one write.
const exportBuffer = 256 << 10

// maxReadableBytes is the size of a key's values up to which a line may hold them twice, as "value" and as
// "base64". A longer line could exceed what an import accepts.
const maxReadableBytes = 40 << 20

// What an export does with a key that has siblings.
const (
	AllSiblings    = "all"
	NewestSibling  = "newest"
	FailOnSiblings = "fail"
)

// ErrIncomplete means that an export lacks keys.
var ErrIncomplete = errors.New("the export is incomplete")

// ErrSiblings ends an export with FailOnSiblings.
var ErrSiblings = errors.New("concurrent versions")

// ExportOptions are the options of an export.
type ExportOptions struct {
	Bucket     string
	Prefix     string
	Where      string // a filter in JSON; "" means all keys
	Fields     string // paths, separated by commas, to which the values are cut down; Import refuses the result
	Siblings   string // "" means AllSiblings
	Level      string // consistency level; "" means CompleteLevel; must be "" with Salvage
	Salvage    bool   // read all live replicas, without a quorum
	ValuesOnly bool   // write one value per line, and skip those that are not JSON

	At time.Time // unless it is zero, export the bucket as it was then
}

// ExportProgress counts what an export has written.
type ExportProgress struct {
	Keys  int64
	Bytes int64
}

// Export writes the keys of a bucket as lines of JSON, which Import reads.
type Export struct {
	engine  Engine
	options ExportOptions

	keys  atomic.Int64
	bytes atomic.Int64

	missingPartitions []int // ascending; reported by a salvage

	skippedValues   int    // values that ValuesOnly cannot represent
	firstSkippedKey string // the key of the first of those, quoted
	line            []byte // buffer, reused for each key
}

// NewExport prepares an export.
func (e Engine) NewExport(options ExportOptions) *Export {
	if !options.Salvage {
		options.Level = cmp.Or(options.Level, CompleteLevel)
	}
	return &Export{engine: e, options: options}
}

// Progress returns the counts so far.
func (e *Export) Progress() ExportProgress {
	return ExportProgress{Keys: e.keys.Load(), Bytes: e.bytes.Load()}
}

// Run writes the selected keys to w. Unless w fails, the output ends with a complete line. Memory use
// is bounded, because the nodes limit the size of each page. After a success, call CheckComplete.
func (e *Export) Run(ctx context.Context, w io.Writer) error {
	query := listQuery(e.options.Prefix, e.options.Level)
	if e.options.Where != "" {
		query.Set("where", e.options.Where)
	}
	if e.options.Fields != "" {
		query.Set("fields", e.options.Fields)
	}
	if !e.options.At.IsZero() {
		query.Set("at", formatExactly(e.options.At))
	}
	if e.options.Salvage {
		query.Set("salvage", "true")
		e.engine.warnf("%s exports without a quorum: acknowledged writes may be missing, deleted keys may reappear, and writes that never took effect may be included", e.engine.Terms.Salvage)
	} else {
		e.engine.warnIfIncomplete(e.options.Level)
	}

	out := bufio.NewWriterSize(w, exportBuffer)
	retries := e.engine.newLoggingRetrier(exportAttempts, e.quorumAdvice())
	err := e.engine.forEachPage(ctx, retries, e.options.Bucket, query, func(page *api.Page[api.Object]) error {
		err := e.writePage(out, page)
		return cmp.Or(err, out.Flush())
	})
	switch {
	case err != nil && ctx.Err() != nil:
		return ErrInterrupted
	case isQuorumLost(err):
		return withAdvice(err, e.quorumAdvice())
	}
	return err
}

// CheckComplete returns an error that says what a finished export lacks. That is ErrIncomplete with
// Salvage, or skipped values with ValuesOnly. The output is still worth keeping.
func (e *Export) CheckComplete() error {
	var skipped error
	if e.skippedValues > 0 {
		skipped = fmt.Errorf("skipped %s: not JSON; the first has the key %s", humanize.Plural(e.skippedValues, "value"), e.firstSkippedKey)
	}
	if len(e.missingPartitions) > 0 {
		missing := fmt.Errorf("%w: %s", ErrIncomplete, describeMissingPartitions(e.missingPartitions))
		return withAdvice(errors.Join(missing, skipped), "keep this export; for the missing keys, start more of the nodes and export to another file, or use a backup")
	}
	return skipped
}

// quorumAdvice says what to do if too few replicas respond. It suggests only options that are not in
// effect yet.
func (e *Export) quorumAdvice() string {
	terms := e.engine.Terms
	switch {
	case e.options.Salvage:
		return terms.nodesDownAdvice()
	case e.options.Level == "local" || e.options.Level == "one":
		return fmt.Sprintf("%s shows what is down; if it will not come back, %s exports what is left", terms.Status, terms.Salvage)
	}
	return fmt.Sprintf("%s shows what is down; if that is another region, %s exports without it, unless the bucket is linearizable; if it will not come back, %s exports what is left", terms.Status, terms.LocalReads, terms.Salvage)
}

func (e *Export) writePage(out *bufio.Writer, page *api.Page[api.Object]) error {
	// A partition may span several pages.
	e.missingPartitions = slices.Compact(append(e.missingPartitions, page.MissingPartitions...))
	for i := range page.Keys {
		if err := e.writeKey(out, &page.Keys[i]); err != nil {
			return err
		}
	}
	e.line = nil // it may have grown to the size of a large key
	return nil
}

// writeKey writes the line for one key or, with ValuesOnly, a line for each of its values.
func (e *Export) writeKey(out *bufio.Writer, object *api.Object) error {
	key := string(object.Key)
	values := object.Values
	switch {
	case len(values) == 0:
		return nil // deleted while the page was being read
	case len(values) > 1 && e.options.Siblings == FailOnSiblings:
		err := fmt.Errorf("%s has %d %w", humanize.Quote(key), len(values), ErrSiblings)
		return withAdvice(err, "resolve it, export all siblings, or use "+e.engine.Terms.NewestSibling)
	case e.options.Siblings == NewestSibling:
		values = values[:1]
	}

	if e.options.ValuesOnly {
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

// appendValues appends each value as a line. It skips and counts values that are not JSON.
func (e *Export) appendValues(lines []byte, key string, values []api.Value) []byte {
	for _, value := range values {
		if api.IsJSON(value.ContentType) && api.CheckJSON(value.Data) == nil {
			lines = api.AppendJSONLine(lines, value.Data)
			lines = append(lines, '\n')
			continue
		}
		if e.skippedValues == 0 {
			e.firstSkippedKey = humanize.Quote(key)
		}
		e.skippedValues++
	}
	return lines
}

// ErrorLine returns a last line for an export that has failed after some of it was delivered. An import
// rejects that line, so that the file is not mistaken for a complete one.
func ErrorLine(reason string) []byte {
	line := api.AppendEscaped([]byte(input.ErrorLinePrefix), reason)
	return append(line, "\"}\n"...)
}

// appendLine appends a key in the export format, which package input reads.
func appendLine(b []byte, key string, values []api.Value) []byte {
	b = append(b, `{"key":`...)
	b = api.AppendKey(b, key)
	b = append(b, ',')
	appendFields := api.AppendReadableVersion
	if dataSize(values) > maxReadableBytes {
		appendFields = api.AppendSavedVersion
	}
	if len(values) == 1 {
		b = appendFields(api.GrowForVersions(b, values), values[0])
	} else {
		b = api.AppendVersionsWith(append(b, `"values":`...), values, appendFields)
	}
	return append(b, '}', '\n')
}
