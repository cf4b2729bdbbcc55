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
	// with large=true. It fits MaxObjectBytes in base64.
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

	// IfMissing makes a restore lose against every write that the read in Context, which found no value,
	// has not seen.
	IfMissing bool
	// IfUnchanged is IfMissing for a read that found a value. It is for a restore or a delete in a bucket that keeps
	// history.
	IfUnchanged bool
	// SavedAt, unless zero, is when the backup began. The two conditions then do not apply to writes from before
	// both this time and the last change that the read found.
	SavedAt time.Time
	// IgnoreReadOnly lets the restore or delete of an admin write in read-only mode.
	IgnoreReadOnly bool
}

// UnmarshalJSON decodes an operation. It rejects unknown and repeated fields, and an empty context or
// TTL, because ignoring one could change the meaning of the operation.
func (o *Operation) UnmarshalJSON(b []byte) error {
	*o = Operation{}
	keys := 0
	isRestore := false
	var fields operationFields
	err := fields.decode(b, func(name string, raw []byte) error {
		switch name {
		case "get", "put", "patch", "delete", "restore":
			keys++
			o.Get = name == "get"
			o.Patch = name == "patch"
			o.Delete = name == "delete"
			isRestore = name == "restore"
			return o.Key.UnmarshalJSON(bytes.TrimSpace(raw))
		case "values":
			return decodeRestoredVersions(raw, &o.Restore)
		case "if_missing":
			return json.Unmarshal(raw, &o.IfMissing)
		case "if_unchanged":
			return json.Unmarshal(raw, &o.IfUnchanged)
		case "saved_at":
			return json.Unmarshal(raw, &o.SavedAt)
		case "ignore_read_only":
			return json.Unmarshal(raw, &o.IgnoreReadOnly)
		}
		return unknownFieldError("get, put, patch, delete, restore, values, if_missing, if_unchanged, saved_at, ignore_read_only")
	})
	if err != nil {
		return err
	}
	o.TTL = fields.ttl
	o.Context = fields.context

	switch {
	case keys != 1:
		return errors.New(`an operation has one of "get", "put", "patch", "delete" and "restore", with its key`)
	case isRestore && (len(o.Restore) == 0 || fields.describesValue()):
		return errors.New(`a "restore" has its versions in "values", each with its own "content_type" and "expires"`)
	case !o.SavedAt.IsZero() && !o.IfMissing && !o.IfUnchanged:
		return errors.New(`"saved_at" needs "if_missing" or "if_unchanged"`)
	case o.IfMissing && (o.IfUnchanged || !isRestore):
		return errors.New(`only a "restore" has "if_missing", which excludes "if_unchanged"`)
	case isRestore:
		return nil
	case o.Restore != nil:
		return errors.New(`only a "restore" has "values"`)
	case !o.Delete && (o.IfUnchanged || o.IgnoreReadOnly):
		return errors.New(`only a "restore" or a "delete" has "if_unchanged" and "ignore_read_only"`)
	case o.Patch:
		return fields.decodePatch(b, &o.Value)
	case !o.Get && !o.Delete:
		return fields.decodeValue(b, &o.Value)
	case fields.describesValue():
		return errUnexpectedValue
	}
	return nil
}

var errUnexpectedValue = errors.New(`only a "put" or a "patch" has a value`)

// unknownFieldError lists the fields of one kind of operation, followed by the common ones.
func unknownFieldError(ownFields string) error {
	return fmt.Errorf("unknown field; supported fields: %s, value, base64, content_type, ttl, context", ownFields)
}

// operationFields holds the fields that the operations of batches and transactions have in common.
type operationFields struct {
	ttl     string
	context string

	// Generated clients cannot omit a field that may be null, so they send "value":null everywhere.
	// That sets hasNull instead of hasValue, and counts only where a value is otherwise missing.
	hasValue  bool
	hasNull   bool
	hasBase64 bool
	hasType   bool
}

// decode reads the common fields of an operation, and passes the others to decodeOther.
func (f *operationFields) decode(operation []byte, decodeOther func(name string, raw []byte) error) error {
	seen := make([]string, 0, 8)
	for name, raw := range ObjectFields(operation) {
		if slices.Contains(seen, name) {
			return fmt.Errorf("field %q is given twice", name)
		}
		seen = append(seen, name)

		var err error
		switch name {
		case "ttl":
			err = decodeNonEmpty(raw, &f.ttl)
		case "context":
			err = decodeNonEmpty(raw, &f.context)
		case "value":
			f.hasNull = string(bytes.TrimSpace(raw)) == "null"
			f.hasValue = !f.hasNull
		case "base64":
			f.hasBase64 = true
		case "content_type":
			f.hasType = true
		default:
			err = decodeOther(name, raw)
		}
		if err != nil {
			return fmt.Errorf("field %q: %w", name, err)
		}
	}
	if !utf8.Valid(operation) {
		return errors.New(`the operation is not UTF-8: send such bytes as "base64"`)
	}
	return nil
}

// describesValue reports whether there is a field that only a put or a patch may have.
func (f *operationFields) describesValue() bool {
	return f.hasValue || f.hasBase64 || f.hasType || f.ttl != ""
}

func (f *operationFields) decodeValue(operation []byte, value *Value) error {
	if f.hasValue && f.hasBase64 {
		return errors.New(`an operation has either "value" or "base64", not both`)
	}
	return value.UnmarshalJSON(operation)
}

func (f *operationFields) decodePatch(operation []byte, patch *Value) error {
	hasBytes := f.hasValue || f.hasNull || f.hasBase64
	if f.hasType || !hasBytes {
		return errors.New(`a "patch" has a "value" with the fields to change, as in {"a":1}`)
	}
	return f.decodeValue(operation, patch)
}

// decodeNonEmpty decodes a JSON string that must be neither empty nor null.
func decodeNonEmpty(raw []byte, text *string) error {
	if err := json.Unmarshal(raw, text); err != nil {
		return errors.New("it must be a string, in quotes")
	}
	if *text == "" {
		return errors.New("it is empty: give it a value, or omit the field")
	}
	return nil
}

// MaxObjectBytes limits the size of all versions of a key together.
const MaxObjectBytes = 64 << 20

// MaxVersions is the number of concurrent versions beyond which a write may not add another to a key.
const MaxVersions = 100

// Each replica checks MaxObjectBytes and MaxVersions on its own, so their merge can exceed both. An admin can
// restore such a key, up to these limits. They are internal to Rondo, and may change in any release.
const (
	MaxMergedVersions     = 100 * MaxVersions
	MaxMergedBytes        = 240 << 20 // with its metadata, the key must fit into a message between nodes
	MaxMergedRestoreBytes = 336 << 20 // replaces MaxRestoreBytes
)

// Versions holds the versions that a restore or an import writes to one key.
type Versions []Value

// UnmarshalJSON refuses more than MaxMergedVersions before it decodes any, because a short version takes
// many times its size in memory.
func (v *Versions) UnmarshalJSON(b []byte) error {
	count := 0
	for range ArrayElements(b) {
		count++
		if count > MaxMergedVersions {
			return fmt.Errorf("a key has at most %d versions: merge them", MaxMergedVersions)
		}
	}
	if count == 0 || bytes.TrimSpace(b)[0] != '[' {
		return json.Unmarshal(b, (*[]Value)(v))
	}

	// encoding/json would scan each value twice more, which takes longer than decoding it.
	*v = make(Versions, 0, count)
	for element := range ArrayElements(b) {
		var version Value
		if err := version.UnmarshalJSON(element); err != nil {
			return err
		}
		*v = append(*v, version)
	}
	return nil
}

// decodeRestoredVersions decodes the versions of a restore. Unlike in a response, an unknown field is
// an error: with a misspelled "expires", the value would never expire.
func decodeRestoredVersions(raw []byte, versions *[]Value) error {
	if err := (*Versions)(versions).UnmarshalJSON(raw); err != nil {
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
//
// It is internal to Rondo, and may change in any release.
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
	if o.IfMissing {
		dst = append(dst, `,"if_missing":true`...)
	}
	if o.IfUnchanged {
		dst = append(dst, `,"if_unchanged":true`...)
	}
	if !o.SavedAt.IsZero() {
		dst = AppendString(append(dst, `,"saved_at":`...), o.SavedAt.UTC().Format(time.RFC3339Nano))
	}
	if o.IgnoreReadOnly {
		dst = append(dst, `,"ignore_read_only":true`...)
	}
	return closeOperation(dst, o.TTL, o.Context)
}

// closeOperation appends the optional fields of an operation, and the closing brace.
func closeOperation(dst []byte, ttl, context string) []byte {
	if ttl != "" {
		dst = AppendString(append(dst, `,"ttl":`...), ttl)
	}
	if context != "" {
		dst = AppendString(append(dst, `,"context":`...), context)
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

// ArrayElements yields the elements of a valid JSON array, unchanged.
//
// It is internal to Rondo, and may change in any release.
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
