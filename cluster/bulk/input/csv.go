package input

import (
	"bytes"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/rondodb/rondo/internal/budget"
)

// maxColumns is twice Excel's limit. A parsed cell takes 40 bytes, even if it is empty.
const maxColumns = 1 << 15

// maxTitleRows is how many rows may precede the header, besides empty ones.
const maxTitleRows = 100

// maxTableLikeRows is how many rows directly above the header may have as many filled cells as it has. More
// are probably data, and the header is a row with a value such as "ID" for Idaho.
const maxTableLikeRows = 2

// csvReader reads the rows of CSV or TSV as JSON objects.
type csvReader struct {
	*source
	limit   int
	options Options
	keys    *keyFinder // learns the names of its columns from the header

	delimiters string // the candidates; only one once the header is known
	header     *header
	headerLine int64
	isSpaced   bool // the header has a space after each delimiter
	afterCR    bool // the last row has ended with CR, which may be the first half of CRLF

	parser      *csv.Reader
	parserInput bytes.Reader
}

func newCSVReader(s *source, limit int, options Options, keys *keyFinder) *csvReader {
	r := &csvReader{source: s, limit: limit, options: options, keys: keys, delimiters: ",;\t|"}
	if options.Format == TSV {
		r.delimiters = "\t,;|"
	}
	r.parser = csv.NewReader(&r.parserInput)
	r.parser.FieldsPerRecord = -1
	r.parser.LazyQuotes = true // for cells such as 5" disk; rowScanner finds the quotes that are ambiguous
	r.parser.ReuseRecord = true
	return r
}

func (r *csvReader) next(ctx context.Context, memory *budget.Grant) (document, error) {
	if r.header == nil {
		err := r.findHeader(ctx, memory)
		if failure, ok := errors.AsType[*RecordError](err); ok {
			return document{}, &InvalidError{errors.New(failure.Error())}
		}
		if err != nil {
			return document{}, err
		}
	}
	row, err := r.readRow(ctx, memory)
	if err != nil {
		return document{}, err
	}
	cells, err := r.cellsOf(row)
	if err != nil {
		return document{}, &RecordError{row.line, err}
	}
	if r.header.isRivaledBy(cells, row.followsBlank) && hasKeyColumns(cells, r.options) {
		return document{}, invalidAt(row.line, fmt.Errorf("this row looks like a header, but differs from the one on line %d: remove that if it is a title, or save each table as a file", r.headerLine))
	}
	text, err := r.header.object(cells, r.limit)
	if err != nil {
		return document{}, &RecordError{row.line, err}
	}
	return document{row.line, text}, nil
}

// findHeader reads up to the first row that has the key's columns with one of the delimiters.
func (r *csvReader) findHeader(ctx context.Context, memory *budget.Grant) error {
	var first row
	runs := map[rune]rowRun{}
	for range maxTitleRows + 1 {
		row, err := r.readRow(ctx, memory)
		if err == io.EOF && first.line > 0 {
			break
		}
		if err != nil {
			return err
		}
		names, delimiter, err := r.splitHeader(row, runs)
		memory.Release()
		if err != nil {
			return &RecordError{row.line, err}
		}
		if names == nil {
			if first.line == 0 {
				first.line = row.line
				first.text = fmt.Appendf(nil, "%.200s", row.text)
			}
			continue
		}

		if err := r.checkHeader(row, runs[delimiter]); err != nil {
			return &RecordError{row.line, err}
		}
		r.headerLine = row.line
		r.delimiters = string(delimiter)
		r.isSpaced = hasSpacedDelimiters(row.text, r.delimiters)
		r.header, err = newHeader(names, delimiter, r.options, r.keys)
		if err != nil {
			return &RecordError{row.line, err}
		}
		return nil
	}
	return &RecordError{first.line, fmt.Errorf("found no header with the column %q of %s; the input begins with %q", strings.Join(r.options.KeyFields, `" and "`), r.options.Terms.KeyField, first.text)}
}

// checkHeader refuses a header that would hide rows of data. run ends with it.
func (r *csvReader) checkHeader(row row, run rowRun) error {
	switch {
	case run.filled > 1 && run.rows-1 > maxTableLikeRows:
		return fmt.Errorf("this is the first row with the columns of %s, but the rows above it look like data: name a column of the real header or, if they are titles, put an empty row below them", r.options.Terms.KeyField)
	case row.hasStrayQuote && bytes.ContainsAny(row.text, "\r\n"):
		return errors.New("a quote in the header is not closed, so it joins the rows below: close or remove it")
	case !row.hasEnding && r.options.IsFromHTTP:
		return errors.New("the input ends within its header: it is truncated, or has lost its line breaks, as with curl -d in place of --data-binary")
	}
	return nil
}

// rowRun is a sequence of adjacent rows with the same number of filled cells.
type rowRun struct{ rows, filled int }

func (run rowRun) add(cells []string, followsBlank bool) rowRun {
	filled := 0
	for _, cell := range cells {
		if cell != "" {
			filled++
		}
	}
	if followsBlank || filled != run.filled {
		return rowRun{1, filled}
	}
	return rowRun{run.rows + 1, filled}
}

// splitHeader returns the names in a row, or nil if it is not the header. If several delimiters yield the
// key's columns, the one that yields the most names wins. It adds the row to the run of each delimiter.
func (r *csvReader) splitHeader(row row, runs map[rune]rowRun) (names []string, delimiter rune, err error) {
	for _, candidate := range r.delimiters {
		cells, err := r.split(row.text, candidate)
		if err != nil {
			return nil, 0, err
		}
		runs[candidate] = runs[candidate].add(cells, row.followsBlank)
		if len(cells) > len(names) && hasKeyColumns(cells, r.options) {
			names = trimNames(cells)
			delimiter = candidate
		}
	}
	return names, delimiter, nil
}

// row is the text of a row, without its line ending.
type row struct {
	line          int64
	text          []byte
	hasStrayQuote bool
	hasEnding     bool
	followsBlank  bool
}

// readRow returns the next row that is not empty.
func (r *csvReader) readRow(ctx context.Context, memory *budget.Grant) (row, error) {
	for followsBlank := false; ; followsBlank = true {
		if err := r.finishLineEnding(ctx); err != nil {
			return row{}, err
		}
		line := r.line()
		scanner := rowScanner{delimiters: r.delimiters}
		text, err := r.read(ctx, memory, r.limit, scanner.findEnd)
		r.afterCR = scanner.ending == '\r'
		switch {
		case scanner.state == inQuotes && (err == nil || errors.Is(err, errLongRecord)):
			return row{}, invalidAt(line, errors.New("a cell begins with a quote that is never closed: the input is truncated, or that cell needs quotes around it, with its own quotes doubled"))
		case err != nil:
			return row{}, err
		case scanner.cellBreaks >= maxColumns:
			return row{}, &RecordError{line, fmt.Errorf("the row has more than %d cells", maxColumns)}
		}
		if err := checkEncoding(text); err != nil {
			return row{}, &RecordError{line, err}
		}
		if scanner.hasContent {
			return row{line, bytes.TrimRight(text, "\r\n"), scanner.hasStrayQuote, scanner.ending != 0, followsBlank}, nil
		}
		r.blank++
		memory.Release()
	}
}

// finishLineEnding consumes the LF of a CRLF. A CR alone is a line break too, as in Excel's Macintosh format.
func (r *csvReader) finishLineEnding(ctx context.Context) error {
	if !r.afterCR {
		return nil
	}
	piece, err := r.peek(ctx)
	if err != nil {
		return err
	}
	if piece[0] == '\n' {
		r.consume(piece[:1])
	} else {
		r.breaks++
	}
	return nil
}

// split returns the cells of a row. The next call reuses the slice.
func (r *csvReader) split(text []byte, delimiter rune) ([]string, error) {
	if bytes.Contains(text, []byte("\r\n")) {
		text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\r\r\n")) // the parser drops one CR, even inside a cell
	}
	r.parserInput.Reset(text)
	r.parser.Comma = delimiter
	cells, err := r.parser.Read()
	for rest := err; rest == nil && bytes.IndexByte(text, '\n') >= 0; {
		_, rest = r.parser.Read() // with the wrong delimiter, a title can be several rows
	}
	return cells, err
}

// cellsOf is split for a row below the header.
func (r *csvReader) cellsOf(row row) ([]string, error) {
	// Many programs write TSV without any quoting, so a quote may be part of the text.
	mayBeUnquoted := r.options.Format == TSV && r.delimiters == "\t"
	isMultiline := bytes.IndexByte(row.text, '\n') >= 0
	switch {
	case row.hasStrayQuote && mayBeUnquoted && !isMultiline:
		return strings.Split(string(row.text), "\t"), nil
	case row.hasStrayQuote:
		return nil, fmt.Errorf("a cell has text outside its quotes, in the row that ends on line %d: put quotes around the whole cell, including any spaces, and double those inside it", row.line+int64(bytes.Count(row.text, []byte("\n"))))
	case mayBeUnquoted && isMultiline && isRowOnEachLine(row.text, len(r.header.columns)):
		return nil, fmt.Errorf("quotes join lines that could each be a row: if they belong to the text, put quotes around their cells and double them; otherwise set %s to csv", r.options.Terms.Format)
	}
	r.parser.TrimLeadingSpace = r.isSpaced && hasSpacedDelimiters(row.text, r.delimiters)
	return r.split(row.text, rune(r.delimiters[0]))
}

// hasSpacedDelimiters reports whether a row was typed like "a, b, c". If the header was too, the spaces are
// not part of the cells.
func hasSpacedDelimiters(text []byte, delimiter string) bool {
	text = bytes.TrimSuffix(text, []byte(delimiter))
	count := bytes.Count(text, []byte(delimiter))
	return delimiter != "\t" && count > 0 && count == bytes.Count(text, []byte(delimiter+" "))
}

func isRowOnEachLine(text []byte, columns int) bool {
	for line := range bytes.Lines(text) {
		if bytes.Count(line, []byte("\t")) != columns-1 {
			return false
		}
	}
	return true
}

// cellState is the position of a rowScanner in a cell.
type cellState int

const (
	atCellStart cellState = iota
	afterSpaces           // the cell has only spaces so far
	inText
	inQuotes
	afterQuote // which closes the cell, unless another one follows
)

// rowScanner finds the end of a row, so that the parser only gets rows of a bounded size.
type rowScanner struct {
	delimiters string

	state         cellState
	cellBreaks    int
	hasContent    bool // a cell has more than spaces
	hasStrayQuote bool // a quoted cell has text before or after its quotes
	ending        byte
}

func (s *rowScanner) findEnd(piece []byte) int {
	for i, c := range piece {
		switch {
		case s.state == inQuotes && c == '"':
			s.state = afterQuote
		case s.state == inQuotes:
			s.hasContent = s.hasContent || c != ' '
		case c == '\n' || c == '\r':
			s.ending = c
			return i + 1
		case c == s.delimiters[0] || len(s.delimiters) > 1 && strings.IndexByte(s.delimiters, c) >= 0:
			s.cellBreaks++
			s.state = atCellStart
		case s.state == inText:
		case c == '"' && s.state != afterSpaces:
			s.hasContent = s.hasContent || s.state == afterQuote
			s.state = inQuotes
		case c == ' ' && s.state != afterQuote:
			s.state = afterSpaces
		default:
			s.hasStrayQuote = s.hasStrayQuote || c == '"' || s.state == afterQuote
			s.hasContent = true
			s.state = inText
		}
	}
	return -1
}
