package document

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/rondodb/rondo/internal/jsontext"
)

// jsonValue is a parsed JSON value. The input is parsed in a single pass, because this happens while
// the key is locked.
type jsonValue struct {
	text     []byte               // the value as the client wrote it
	children map[string]jsonValue // the fields of an object; nil for other types
}

// parseJSONObject parses a JSON object. usage is the explanation in the error for other JSON types.
func parseJSONObject(text []byte, usage string) (jsonValue, error) {
	text = bytes.TrimSpace(text)
	if len(text) == 0 || text[0] != '{' {
		return jsonValue{}, fmt.Errorf("%w: %s", ErrInvalid, usage)
	}
	if err := json.Unmarshal(text, new(json.RawMessage)); err != nil {
		return jsonValue{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	fieldsLeft := MaxFields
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
		var name string
		if err := json.Unmarshal(quoted, &name); err != nil {
			return value, nil, fmt.Errorf("%w: %w", ErrInvalid, err)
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
