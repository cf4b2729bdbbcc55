package input

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
)

const whiteSpace = " \t\r\n"

// lineReader reads JSON Lines.
type lineReader struct {
	*source
	limit int
	terms Terms
}

func (r *lineReader) next(ctx context.Context, memory *budget.Grant) (document, error) {
	for {
		line := r.line()
		text, err := r.read(ctx, memory, r.limit, endOfLine)
		if err != nil {
			return document{}, err
		}
		if len(bytes.TrimSpace(text)) > 0 {
			text = bytes.TrimSuffix(text, []byte("\n"))
			text = bytes.TrimSuffix(text, []byte("\r"))
			return document{line, text}, checkObject(line, text, r.terms)
		}
		r.blank++
		memory.Release()
	}
}

func endOfLine(piece []byte) int {
	if i := bytes.IndexByte(piece, '\n'); i >= 0 {
		return i + 1
	}
	return -1
}

// beginsLikeDocument reports whether the text begins with an array of objects or with an indented
// object, which JSON Lines never do. It consumes nothing, and the next read repeats any error.
func (s *source) beginsLikeDocument() bool {
	var opening byte
	for n := 1; ; n++ {
		head, err := s.in.Peek(n)
		if err != nil {
			return false
		}
		switch c := head[n-1]; {
		case opening == '{' && c == '\n':
			return true
		case strings.IndexByte(whiteSpace, c) >= 0:
		case opening == 0 && (c == '[' || c == '{'):
			opening = c
		default:
			return opening == '[' && (c == '{' || c == ']')
		}
	}
}

// valueReader reads a sequence of JSON objects, and of arrays of them. json.Decoder can neither limit the
// size of an element, nor continue after a bad one.
type valueReader struct {
	*source
	limit int
	terms Terms

	// previous is the last token of the open array: '[', ',', or '}' for any element. Outside, it is 0.
	previous byte
}

func (r *valueReader) next(ctx context.Context, memory *budget.Grant) (document, error) {
	if err := r.findValue(ctx); err != nil {
		return document{}, err
	}
	line := r.line()
	scanner := valueScanner{inArray: r.previous != 0}
	text, err := r.read(ctx, memory, r.limit, scanner.findEnd)
	if err != nil {
		return document{}, err
	}
	if err := checkObject(line, text, r.terms); err != nil {
		return document{}, err
	}
	if api.HasLineBreak(text) {
		text = compact(text)
	}
	return document{line, text}, nil
}

// findValue consumes white space and the punctuation of arrays, up to the next record.
func (r *valueReader) findValue(ctx context.Context) error {
	lineIsEmpty := !r.midLine
	for {
		piece, err := r.peek(ctx)
		if err == io.EOF && r.previous != 0 {
			return invalidAt(r.line(), errors.New(`the JSON array has no closing "]", so the input is truncated: get the complete file`))
		}
		if err != nil {
			return err
		}

		switch c := piece[0]; {
		case c == '\n':
			if lineIsEmpty {
				r.blank++
			}
			lineIsEmpty = true
			r.consume(piece[:1])
			continue
		case c == ' ' || c == '\t' || c == '\r':
			r.consume(piece[:len(piece)-len(bytes.TrimLeft(piece, " \t\r"))])
			continue
		case c == '[' && r.previous == 0, c == ',' && r.previous == '}':
			r.previous = c
		case c == ']' && (r.previous == '[' || r.previous == '}'):
			r.previous = 0
		case r.previous == 0:
			return nil
		case r.previous == '}':
			return invalidAt(r.line(), fmt.Errorf(`invalid JSON: an element of the array is followed by %q instead of a comma or "]"`, piece[:1]))
		case c == ',' || c == ']':
			return invalidAt(r.line(), errors.New("invalid JSON: the array has a comma too many: remove it"))
		default:
			r.previous = '}'
			return nil
		}
		lineIsEmpty = false
		r.consume(piece[:1])
	}
}

// valueScanner finds the end of a value by its brackets. It leaves the rest of the syntax to checkObject.
type valueScanner struct {
	inArray bool

	first       byte
	last        byte // the last one that is neither white space nor inside a string
	depth       int
	inString    bool
	escaped     bool
	atLineStart bool
}

func (s *valueScanner) findEnd(piece []byte) int {
	if s.first == 0 {
		s.first = piece[0]
	}
	for i, c := range piece {
		atLineStart := s.atLineStart
		s.atLineStart = c == '\n'
		switch {
		case c == '\n': // no valid string has one, so a lost quote affects only its line
			s.inString = false
			s.escaped = false
			continue
		case s.inString:
			s.inString = s.escaped || c != '"'
			s.escaped = !s.escaped && c == '\\'
			continue
		case c == ' ' || c == '\t' || c == '\r':
			continue
		case c == '"':
			s.inString = true
		case c == '{' && atLineStart && !s.inArray && s.last != ':' && s.last != ',' && s.last != '[':
			return i // the value is broken, and this is the next one
		case c == '{' || c == '[':
			s.depth++
		case (c == ',' || c == ']') && s.depth == 0 && s.inArray:
			return i
		case c == '}' || c == ']':
			s.depth--
			if s.depth <= 0 && (s.first == '{' || s.inArray) {
				return i + 1
			}
		}
		s.last = c
	}
	return -1
}

// compact removes the white space between the tokens of valid JSON, in place. json.Compact would check
// the syntax again, which takes longer than all else that is done with a record.
func compact(text []byte) []byte {
	kept := text[:0]
	inString := false
	escaped := false
	for _, c := range text {
		if c > ' ' || inString {
			kept = append(kept, c)
		}
		if c == '"' && !escaped {
			inString = !inString
		}
		escaped = !escaped && c == '\\'
	}
	return kept
}

// checkObject returns an error of Reader.Next unless text, which begins on line, is a JSON object.
func checkObject(line int64, text []byte, terms Terms) error {
	isObject := bytes.HasPrefix(bytes.TrimLeft(text, whiteSpace), []byte("{"))
	err := api.CheckJSON(text)
	if err == nil && isObject {
		return nil
	}
	if err := checkEncoding(text); err != nil {
		return &RecordError{line, err}
	}
	if bytes.HasPrefix(text, []byte("$ion_")) {
		return invalidAt(line, errors.New("this is Amazon Ion: export the table in the format DynamoDB JSON"))
	}
	if !isObject {
		return &RecordError{line, fmt.Errorf("not a JSON object: %#.40q; remove it or, if the input is not JSON Lines, set %s to csv, tsv or json", bytes.TrimSpace(text[:min(len(text), 200)]), terms.Format)}
	}
	if json.Valid(text) {
		return nil // an export adds levels to a value of the largest depth; the nodes check each value
	}

	text = bytes.TrimRight(text, whiteSpace)
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, &struct{}{})); ok {
		const shown = 20 // bytes on each side
		at := int(syntax.Offset)
		near := text[max(at-shown, 0):min(at+shown, len(text))]
		line += int64(bytes.Count(text[:max(at-1, 0)], []byte("\n")))
		err = fmt.Errorf("invalid JSON near %#q: %w", near, syntax)
	}
	return &RecordError{line, err}
}
