package document

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/rondodb/rondo/internal/jsontext"
)

// jsonValue is a parsed JSON value. The input is parsed in a single pass, because this happens while
// the key is locked.
type jsonValue struct {
	text     []byte               // the value as the client wrote it
	children map[string]jsonValue // the fields of an object; nil for other types
}

// countFields returns the number of descendants.
func (p *jsonValue) countFields() (n int) {
	for _, child := range p.children {
		n += 1 + child.countFields()
	}
	return n
}

// parseJSONObject parses a JSON object with at most fieldsLeft fields.
// usage is the explanation in the error for other JSON types.
func parseJSONObject(text []byte, usage string, fieldsLeft int) (jsonValue, error) {
	text = bytes.TrimSpace(text)
	if len(text) == 0 || text[0] != '{' {
		return jsonValue{}, fmt.Errorf("%w: %s", ErrInvalid, usage)
	}
	if err := json.Unmarshal(text, new(json.RawMessage)); err != nil {
		return jsonValue{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	p, _, err := parseNextValue(text, 0, &fieldsLeft)
	return p, err
}

// parseNextValue parses the first value in text, which must be valid JSON, and returns the rest. It
// decrements fieldsLeft for each field, and fails if that becomes negative.
func parseNextValue(text []byte, depth int, fieldsLeft *int) (value jsonValue, rest []byte, err error) {
	if text[0] != '{' {
		value.text, rest = cutValue(text)
		return value, rest, nil
	}
	if depth > MaxDepth {
		return value, nil, fmt.Errorf("%w: objects are nested deeper than %d levels", ErrInvalid, MaxDepth)
	}
	value.children = map[string]jsonValue{}
	for rest = skipSeparator(text[1:], ""); rest[0] != '}'; rest = skipSeparator(rest, ",") {
		*fieldsLeft--
		if *fieldsLeft < 0 {
			return value, nil, ErrTooManyFields
		}
		quoted, afterName := cutValue(rest)
		name, err := parseName(quoted)
		if err != nil {
			return value, nil, err
		}
		rest = skipSeparator(afterName, ":")
		value.children[name], rest, err = parseNextValue(rest, depth+1, fieldsLeft)
		if err != nil {
			return value, nil, err
		}
	}
	rest = rest[1:]
	value.text = text[:len(text)-len(rest)]
	return value, rest, nil
}

// parseName decodes the name of a field. It refuses invalid Unicode, which package json replaces with U+FFFD:
// that would rename the field, and could merge it with another.
func parseName(quoted []byte) (name string, err error) {
	if err := json.Unmarshal(quoted, &name); err != nil {
		return "", fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	const replacement = "\uFFFD"
	decoded := strings.Count(name, replacement)
	if decoded == 0 {
		return name, nil
	}
	source := strings.ReplaceAll(string(quoted), `\\`, " ")
	written := strings.Count(source, replacement) + strings.Count(strings.ToLower(source), `\ufffd`)
	if decoded > written {
		return "", fmt.Errorf("%w: the field name %s is not valid Unicode", ErrInvalid, quoteName(name))
	}
	return name, nil
}

// skipSeparator removes leading white space and separators.
func skipSeparator(text []byte, separator string) []byte {
	return bytes.TrimLeft(text, " \t\r\n"+separator)
}

// cutValue returns the first value in text without the white space around it, and the rest. It cannot
// fail, because parseJSONObject has validated the text.
func cutValue(text []byte) (value, rest []byte) {
	value, rest, _ = jsontext.CutValue(text)
	return bytes.TrimSpace(value), rest
}
