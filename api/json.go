package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/rondodb/rondo/internal/jsontext"
)

// MaxJSONDepth is how deeply a JSON value may be nested: the limit of encoding/json, minus room for
// the request or response around the value.
const MaxJSONDepth = 9_990

var (
	errJSONDepth    = fmt.Errorf("the JSON is nested deeper than %d levels", MaxJSONDepth)
	errJSONEncoding = errors.New("the JSON is not UTF-8")
)

// IsJSON reports whether a content type is application/json or has the suffix +json (RFC 6839).
// Case and parameters are ignored. The empty type is not JSON.
func IsJSON(contentType string) bool {
	if contentType == "application/json" {
		return true
	}
	media, _, _ := strings.Cut(contentType, ";")
	media = strings.ToLower(strings.TrimSpace(media))
	return media == "application/json" || strings.HasSuffix(media, "+json")
}

// CheckJSON returns an error unless b is exactly one JSON value in UTF-8 (RFC 8259), nested at most
// MaxJSONDepth levels deep. Only such bytes are safe to embed in another JSON document. They may
// still contain line breaks.
//
// It is internal to Rondo, and may change in any release.
func CheckJSON(b []byte) error {
	length, err := jsontext.ValueLength(b, MaxJSONDepth)
	switch {
	case errors.Is(err, jsontext.ErrDepth):
		return errJSONDepth
	case err != nil, length < len(b):
		return jsontext.ErrSyntax
	case !utf8.Valid(b):
		return errJSONEncoding
	}
	return nil
}

// HasLineBreak reports whether b contains CR or LF, and so cannot be embedded in a line of NDJSON
// or in a server-sent event.
//
// It is internal to Rondo, and may change in any release.
func HasLineBreak(b []byte) bool {
	return bytes.IndexByte(b, '\n') >= 0 || bytes.IndexByte(b, '\r') >= 0
}

// AppendJSONLine appends JSON that has passed CheckJSON. If it has line breaks, all its white space is
// removed.
//
// It is internal to Rondo, and may change in any release.
func AppendJSONLine(dst, value []byte) []byte {
	if !HasLineBreak(value) {
		return append(dst, value...)
	}
	line := bytes.NewBuffer(dst)
	_ = json.Compact(line, value) // cannot fail for valid JSON
	return line.Bytes()
}
