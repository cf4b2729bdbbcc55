package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/internal/jsontext"
)

// Limits of a batch.
const (
	MaxBatch      = 1000     // operations
	MaxBatchBytes = 16 << 20 // of the request body, and of the values that its reads return
	// MaxRestoreBytes replaces MaxBatchBytes for a batch that consists of one restore and is sent
	// with large=true. It fits the largest key that a node can store, in base64.
	MaxRestoreBytes = 96 << 20
)

// Operation is one operation of a batch: {"get":"k"}, {"put":"k","value":…},
// {"patch":"k","value":…}, {"delete":"k"} or {"restore":"k","values":[…]}.
type Operation struct {
	Key Key

	// At most one of these is set. If none is, and Restore is nil, the operation is a put.
	Get    bool
	Patch  bool
	Delete bool

	Value   Value  // a put uses its bytes and content type, a patch only its bytes
	TTL     string // for a put or patch, as the ttl parameter; "" if not set
	Context string // the causal context, as in the Rondo-Context header; "" if none

	// Restore makes the operation a restore, unless it is nil: one atomic write that gives the key
	// these versions, newest first, each with its exact expiry. In a linearizable bucket, the new
	// revision is above that of the version.
	Restore []Value
}

// UnmarshalJSON decodes an operation. It rejects unknown and repeated fields, and an empty context or
// TTL, because ignoring one could change the meaning of the operation.
func (o *Operation) UnmarshalJSON(b []byte) error {
	*o = Operation{}
	keys := 0
	var isRestore, hasValue, isNull, hasBase64, hasType bool
	seen := make([]string, 0, 8)
	for name, raw := range ObjectFields(b) {
		if slices.Contains(seen, name) {
			return fmt.Errorf("field %q is given twice", name)
		}
		seen = append(seen, name)

		var err error
		switch name {
		case "get", "put", "patch", "delete":
			keys++
			o.Get = name == "get"
			o.Patch = name == "patch"
			o.Delete = name == "delete"
			err = json.Unmarshal(raw, &o.Key)
		case "restore":
			keys++
			isRestore = true
			err = json.Unmarshal(raw, &o.Key)
		case "values":
			err = decodeRestoredVersions(raw, &o.Restore)
		case "ttl":
			err = decodeNonEmpty(raw, &o.TTL)
		case "context":
			err = decodeNonEmpty(raw, &o.Context)
		case "value":
			hasValue = true
			isNull = string(bytes.TrimSpace(raw)) == "null"
		case "base64":
			hasBase64 = true
		case "content_type":
			hasType = true
		default:
			err = errors.New("unknown field")
		}
		if err != nil {
			return fmt.Errorf("field %q: %w", name, err)
		}
	}
	// Generated clients cannot omit a field that may be null, so they send "value":null everywhere.
	takesValue := !o.Get && !o.Delete && !isRestore
	if isNull && (!takesValue || hasBase64) {
		hasValue = false
	}

	switch {
	case keys != 1:
		return errors.New(`an operation has one of "get", "put", "patch", "delete" and "restore", with its key`)
	case !utf8.Valid(b):
		return errors.New(`the operation is not UTF-8: send such bytes as "base64"`)
	case isRestore && (len(o.Restore) == 0 || hasValue || hasBase64 || hasType || o.TTL != ""):
		return errors.New(`a "restore" has its versions in "values", each with its own "content_type" and "expires"`)
	case isRestore:
		return nil
	case o.Restore != nil:
		return errors.New(`only a "restore" has "values"`)
	case hasValue && hasBase64:
		return errors.New(`an operation has either "value" or "base64", not both`)
	case o.Patch && (hasType || !hasValue && !hasBase64):
		return errors.New(`a "patch" has a "value" with the fields to change, as in {"a":1}`)
	case !o.Get && !o.Delete:
		return o.Value.UnmarshalJSON(b)
	case hasValue || hasBase64 || hasType || o.TTL != "":
		return errors.New(`only a "put" or a "patch" has a value`)
	}
	return nil
}

// decodeNonEmpty decodes a JSON string that must be neither empty nor null.
func decodeNonEmpty(raw []byte, text *string) error {
	if err := json.Unmarshal(raw, text); err != nil {
		return err
	}
	if *text == "" {
		return errors.New("it is empty: give it a value, or omit the field")
	}
	return nil
}

// decodeRestoredVersions decodes the versions of a restore. Unlike in a response, an unknown field is
// an error: with a misspelled "expires", the value would never expire.
func decodeRestoredVersions(raw []byte, versions *[]Value) error {
	if err := json.Unmarshal(raw, versions); err != nil {
		return err
	}
	for version := range ArrayElements(raw) {
		for name := range ObjectFields(version) {
			switch name {
			case "value", "base64", "content_type", "modified", "expires", "version":
			default:
				return fmt.Errorf("a version has the unknown field %q", name)
			}
		}
	}
	return nil
}

// AppendOperation appends the JSON of an operation. The result is one JSON object whatever bytes the
// operation holds, so an invalid operation fails alone.
func AppendOperation(dst []byte, o *Operation) []byte {
	switch {
	case o.Get:
		dst = AppendKey(append(dst, `{"get":`...), string(o.Key))
	case o.Delete:
		dst = AppendKey(append(dst, `{"delete":`...), string(o.Key))
	case o.Restore != nil:
		dst = AppendKey(append(dst, `{"restore":`...), string(o.Key))
		dst = AppendVersions(append(dst, `,"values":`...), o.Restore)
	case o.Patch:
		dst = AppendKey(append(dst, `{"patch":`...), string(o.Key))
		dst = appendPatch(dst, o.Value.Data)
	default:
		dst = append(AppendKey(append(dst, `{"put":`...), string(o.Key)), ',')
		dst = AppendVersion(dst, o.Value)
	}
	if o.TTL != "" {
		dst = AppendString(append(dst, `,"ttl":`...), o.TTL)
	}
	if o.Context != "" {
		dst = AppendString(append(dst, `,"context":`...), o.Context)
	}
	return append(dst, '}')
}

// appendPatch appends the field that holds a patch. Invalid JSON could end the operation and start
// others, so it goes as base64, and the node rejects it with the reason.
func appendPatch(dst, patch []byte) []byte {
	if CheckJSON(patch) != nil {
		return appendBase64Field(dst, patch)
	}
	dst = append(dst, `,"value":`...)
	return append(dst, patch...)
}

// Result is the result of one operation of a batch: Status is 200, or there is a Problem.
type Result struct {
	Problem
	Values  []Value   `json:"values,omitempty"`  // of a get: as in Object
	Version string    `json:"version,omitempty"` // identifies the write
	Expires time.Time `json:"expires,omitzero"`  // of a put or patch; zero = never
}

// Results are the results of a batch, in the order of its operations.
type Results struct {
	ResponseMeta
	Results []Result `json:"results"`
}

// ArrayElements yields the elements of a valid JSON list of objects, unchanged.
func ArrayElements(list []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for rest := bytes.TrimSpace(list); len(rest) > 1; {
			element, after, ok := jsontext.CutValue(rest[1:]) // after the bracket or comma
			if !ok || !yield(bytes.TrimSpace(element)) {
				return
			}
			rest = after
		}
	}
}
