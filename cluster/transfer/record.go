package transfer

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/rondodb/rondo/api"
)

// errNoKey is the error for a line that should have the format of an export, but has no key.
var errNoKey = errors.New(`no "key"`)

// record is one parsed line of an import.
type record struct {
	line      int64 // line number, from 1
	key       string
	values    []api.Value // newest first; at least one
	size      int64       // estimated memory use, in bytes
	unbatched bool        // a batch with this record was rejected, so it is sent alone
}

// needsOwnRequest reports whether the line cannot be part of a batch.
func (r *record) needsOwnRequest() bool {
	return r.unbatched || r.size > maxBatchBytes
}

// keyFunc returns the key of a line that is itself the value.
type keyFunc func(line []byte) (string, error)

// parseRecord parses a line. With keyOf, the whole line is the value. If that is nil, the line
// must have the format of export. The record refers to the memory of line.
func parseRecord(line []byte, keyOf keyFunc) (record, error) {
	const overhead = 256 // bytes of memory per record, besides the line
	rec := record{size: int64(len(line)) + overhead}
	if bytes.HasPrefix(line, []byte(errorLinePrefix)) && keyOf == nil {
		return rec, errors.New("the export that wrote this file failed here, so keys are missing: export the bucket again")
	}
	if keyOf != nil {
		key, err := keyOf(line)
		rec.key = key
		rec.values = []api.Value{{Data: line, ContentType: "application/json"}}
		return rec, err
	}

	var exported struct {
		Key    api.Key      `json:"key"`
		Values api.Versions `json:"values"`
	}
	if err := unmarshalJSON(line, &exported); err != nil {
		return rec, err
	}
	rec.key = string(exported.Key)
	if rec.key == "" {
		return rec, errNoKey
	}

	rec.values = exported.Values
	if rec.values == nil {
		// A single version has its fields at the top level, next to the key.
		rec.values = make([]api.Value, 1)
		if err := rec.values[0].UnmarshalJSON(line); err != nil {
			return rec, err
		}
	}
	if len(rec.values) == 0 {
		return rec, errors.New(`"values" is empty`)
	}
	return withDefaultContentTypes(rec), nil
}

// unmarshalJSON is json.Unmarshal with an error message that identifies syntax errors as such.
func unmarshalJSON(b []byte, document any) error {
	err := json.Unmarshal(b, document)
	var malformed *json.SyntaxError
	if errors.As(err, &malformed) {
		return fmt.Errorf("decode JSON: %w", err)
	}
	if err != nil && !bytes.HasPrefix(bytes.TrimSpace(b), []byte("{")) {
		return errors.New("not a JSON object: put one object on each line; jq -c '.[]' converts an array")
	}
	return err
}

// withDefaultContentTypes marks values that have no content type as JSON, if they are valid JSON.
func withDefaultContentTypes(rec record) record {
	for i := range rec.values {
		if v := &rec.values[i]; v.ContentType == "" && api.CheckJSON(v.Data) == nil {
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
