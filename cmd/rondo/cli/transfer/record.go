package transfer

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/rondodb/rondo/api"
)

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
	if keyOf != nil {
		key, err := keyOf(line)
		rec.key = key
		rec.values = []api.Value{{Data: line, ContentType: "application/json"}}
		return rec, err
	}

	var exported struct {
		Key    api.Key     `json:"key"`
		Values []api.Value `json:"values"`
	}
	if err := unmarshalJSON(line, &exported); err != nil {
		return rec, err
	}
	rec.key = string(exported.Key)
	if rec.key == "" {
		return rec, errors.New(`no "key": use --key-field if each whole line is a value`)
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
	var fields map[string]json.RawMessage
	if err := unmarshalJSON(line, &fields); err != nil {
		return "", err
	}
	raw := fields[field]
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
