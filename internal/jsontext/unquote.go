package jsontext

import (
	"bytes"
	"encoding/json"
)

// WithoutQuotes returns what is between the quotes of a JSON value, if that is a string without escapes
// and without white space around it.
func WithoutQuotes(value []byte) (plain []byte, ok bool) {
	last := len(value) - 1
	if last < 1 || value[0] != '"' || value[last] != '"' || bytes.IndexByte(value, '\\') >= 0 {
		return nil, false
	}
	return value[1:last:last], true
}

// Unquote returns the content of a valid JSON string, or nil for null. Unless the string has escapes, the
// result aliases value, which saves a copy of a large one.
func Unquote(value []byte) ([]byte, error) {
	if plain, ok := WithoutQuotes(bytes.TrimSpace(value)); ok {
		return plain, nil
	}
	var text *string
	if err := json.Unmarshal(value, &text); err != nil || text == nil {
		return nil, err
	}
	return []byte(*text), nil
}
