package input

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// ErrorLinePrefix begins the line with which an export that has failed ends.
const ErrorLinePrefix = `{"error":"export failed: `

// errNoKey is the error for a line that should have the format of an export, but has no key.
var errNoKey = errors.New(`no "key"`)

// maxFieldText limits the JSON of a key or of metadata, in bytes. It fits the longest key even if every
// byte is escaped. The nodes check the exact limits.
const maxFieldText = 8 * api.MaxKey

// metadataFields are the fields of a line that are decoded, and hold no values.
var metadataFields = []string{"key", "content_type", "modified", "expires", "version"}

// keyFunc returns the key of a line that is itself the value.
type keyFunc func(line []byte) (string, error)

// parseRecord parses a line. With keyOf, the whole line is the value. If that is nil, the line
// must have the format of export. The record refers to the memory of line.
func parseRecord(line []byte, keyOf keyFunc) (Record, error) {
	const overhead = 256 // bytes of memory per version, besides the line
	rec := Record{Size: int64(len(line)) + overhead}
	if bytes.HasPrefix(line, []byte(ErrorLinePrefix)) && keyOf == nil {
		return rec, errors.New("the export that wrote this file failed here, so keys are missing: export the bucket again")
	}
	if keyOf != nil {
		key, err := keyOf(line)
		rec.Key = key
		rec.Values = []api.Value{{Data: line, ContentType: "application/json"}}
		return rec, err
	}

	if err := checkFieldLengths(line); err != nil {
		return rec, err
	}
	var exported struct {
		Key    api.Key      `json:"key"`
		Values api.Versions `json:"values"`
	}
	if err := unmarshalJSON(line, &exported); err != nil {
		return rec, err
	}
	rec.Key = string(exported.Key)
	if rec.Key == "" {
		return rec, errNoKey
	}

	rec.Values = exported.Values
	if rec.Values == nil {
		// A single version has its fields at the top level, next to the key.
		rec.Values = make([]api.Value, 1)
		if err := rec.Values[0].UnmarshalJSON(line); err != nil {
			return rec, err
		}
	}
	if len(rec.Values) == 0 {
		return rec, errors.New(`"values" is empty`)
	}
	size := 0
	for _, value := range rec.Values {
		size += len(value.Data)
	}
	if size > api.MaxObjectBytes {
		return rec, fmt.Errorf("the values have %d bytes, but a key can hold at most %s", size, humanize.Bytes(api.MaxObjectBytes))
	}
	rec.Size += overhead * int64(len(rec.Values)-1)
	return withDefaultContentTypes(rec), nil
}

// checkFieldLengths refuses a line with an absurdly long key or metadata, before that is decoded.
// Decoding it, sending it and quoting it in errors would each take several times its size.
func checkFieldLengths(line []byte) error {
	if len(line) <= maxFieldText {
		return nil
	}
	if !utf8.Valid(line) { // decoding would triple each invalid byte
		return errors.New(`the line is not UTF-8: write such bytes as "base64"`)
	}
	if err := checkMetadataLengths(line); err != nil {
		return err
	}
	for name, values := range api.ObjectFields(line) {
		if !strings.EqualFold(name, "values") {
			continue
		}
		for version := range api.ArrayElements(values) {
			if err := checkMetadataLengths(version); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkMetadataLengths(object []byte) error {
	for name, raw := range api.ObjectFields(object) {
		isName := func(known string) bool { return strings.EqualFold(name, known) } // as in encoding/json
		switch {
		case len(name) > maxFieldText:
			return fmt.Errorf("the name of a field has %d bytes: shorten it", len(name))
		case len(raw) > maxFieldText && slices.ContainsFunc(metadataFields, isName):
			return longFieldError(name, raw)
		}
	}
	return nil
}

func longFieldError(name string, raw []byte) error {
	return fmt.Errorf("field %q has %d bytes: a key may have at most %d, and metadata less", name, len(raw), api.MaxKey)
}

// unmarshalJSON is json.Unmarshal for a line, with errors that say how to convert other formats.
func unmarshalJSON(line []byte, document any) error {
	const format = "import needs NDJSON, with one object on each line"
	err := json.Unmarshal(line, document)
	line = bytes.TrimSpace(line)
	switch {
	case err == nil:
		return nil
	case bytes.HasPrefix(line, []byte("[")):
		return fmt.Errorf("not a JSON object: %s; convert an array with jq -c '.[]' FILE", format)
	case !bytes.HasPrefix(line, []byte("{")):
		return fmt.Errorf("not a JSON object: %s; convert indented JSON with jq -c . FILE, and CSV with mlr --icsv --ojsonl cat FILE", format)
	case errors.As(err, new(*json.SyntaxError)):
		return fmt.Errorf("decode JSON: %w: %s; convert indented JSON with jq -c . FILE", err, format)
	}
	return err
}

// withDefaultContentTypes marks values that have no content type as JSON, if they are valid JSON.
func withDefaultContentTypes(rec Record) Record {
	for i := range rec.Values {
		if v := &rec.Values[i]; v.ContentType == "" && api.CheckJSON(v.Data) == nil {
			v.ContentType = "application/json"
		}
	}
	return rec
}

// keyFromJSONField returns the key in a field of a JSON line: a string, or the text of a number or a
// boolean.
func keyFromJSONField(line []byte, field string) (string, error) {
	if err := unmarshalJSON(line, &struct{}{}); err != nil {
		return "", err
	}
	var raw []byte // a map of all fields could take many times the memory of the line
	for name, value := range api.ObjectFields(line) {
		if name == field {
			raw = bytes.TrimSpace(value)
		}
	}
	switch {
	case len(raw) == 0:
		return "", fmt.Errorf("no field %q", field)
	case raw[0] == '{' || raw[0] == '[' || string(raw) == "null":
		return "", fmt.Errorf("field %q is not a string or a number", field)
	case len(raw) > maxFieldText:
		return "", longFieldError(field, raw)
	case raw[0] != '"':
		return string(raw), nil
	}

	var key api.Key
	if err := json.Unmarshal(raw, &key); err != nil {
		return "", fmt.Errorf("field %q: %w", field, err)
	}
	if key == "" {
		return "", fmt.Errorf("field %q is empty", field)
	}
	return string(key), nil
}
