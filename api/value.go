package api

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/internal/jsontext"
)

// Value is one version of a key. In JSON, its bytes are in the field "value" if they are JSON or
// text, and in "base64" otherwise. In a stream of lines, JSON with line breaks has both, and
// "base64" is exact.
type Value struct {
	Data        []byte // as written
	ContentType string
	Modified    time.Time
	Expires     time.Time // zero = never
	Version     string    // identifies the write
	// Partial means that Data has only selected fields. Batches, restores and imports refuse such a value.
	Partial bool
}

// Revision returns the revision of a version from a linearizable bucket, and 0 for any other.
func (v *Value) Revision() uint64 {
	revision, err := strconv.ParseUint(v.Version, 10, 64)
	if err != nil {
		return 0
	}
	return revision
}

// UnmarshalJSON reads either form. JSON comes back byte for byte, with the white space around it.
func (v *Value) UnmarshalJSON(b []byte) error {
	var value []byte
	var encoded []byte
	*v = Value{}
	for name, raw := range ObjectFields(b) {
		var err error
		switch name {
		case "value":
			value = raw
		case "base64":
			encoded, err = jsontext.Unquote(raw)
		case "content_type":
			if plain, ok := plainString(raw); ok {
				v.ContentType = string(plain)
			} else {
				err = json.Unmarshal(raw, &v.ContentType)
			}
		case "modified":
			err = json.Unmarshal(raw, &v.Modified)
		case "expires":
			err = json.Unmarshal(raw, &v.Expires)
		case "version":
			err = json.Unmarshal(raw, &v.Version)
		case "partial":
			err = json.Unmarshal(raw, &v.Partial)
		}
		if err != nil {
			return fmt.Errorf("decode %s of a version: %w", name, err)
		}
	}
	var err error
	switch {
	case encoded != nil:
		v.Data, err = decodeBase64(encoded)
		if err == nil && value != nil {
			err = v.reconcile(value)
		}
	case value == nil:
		return errors.New(`a version has either "value" or "base64"`)
	case !IsJSON(v.ContentType) && !utf8.Valid(value):
		// Text would silently get replacement characters, and untyped JSON would become binary.
		return errors.New(`"value" is not UTF-8: send such bytes as "base64"`)
	case v.embedsJSON():
		v.Data = bytes.Clone(value)
	default:
		var text string
		err = json.Unmarshal(value, &text)
		if err != nil {
			return fmt.Errorf("decode text value: %w", err)
		}
		v.Data = []byte(text)
	}
	return err
}

// reconcile compares the field "value" with v.Data, which is from "base64". Whoever edits a line changes
// "value" and overlooks its copy, so the copy counts only while the two differ in nothing but white space.
func (v *Value) reconcile(value []byte) error {
	if string(bytes.TrimSpace(value)) == "null" { // what jq and generated clients write for a missing field
		return nil
	}
	var exact, shown bytes.Buffer
	isJSON := v.embedsJSON() && json.Compact(&exact, v.Data) == nil && json.Compact(&shown, value) == nil
	switch {
	case isJSON && bytes.Equal(exact.Bytes(), shown.Bytes()):
		return nil
	case isJSON && HasLineBreak(v.Data):
		v.Data = bytes.Clone(value)
		return nil
	}
	return errors.New(`"base64" is not a copy of "value": remove the one that should not be stored`)
}

// embedsJSON reports whether "value" holds the bytes themselves, rather than a string with them.
// Import lines and batch operations that are written by hand omit the content type of JSON.
func (v *Value) embedsJSON() bool {
	return v.ContentType == "" || IsJSON(v.ContentType)
}

// AppendVersion appends the JSON fields of a version, without the enclosing braces and without line
// breaks. UnmarshalJSON reads them.
//
// It is internal to Rondo, and may change in any release.
func AppendVersion(dst []byte, v Value) []byte {
	return appendData(appendMetadata(dst, v), v)
}

func appendMetadata(dst []byte, v Value) []byte {
	if v.Partial {
		dst = append(dst, `"partial":true,`...)
	}
	dst = AppendString(append(dst, `"content_type":`...), v.ContentType)
	if v.Expires.IsZero() {
		return dst
	}
	dst = append(dst, `,"expires":"`...)
	return append(v.Expires.UTC().AppendFormat(dst, time.RFC3339Nano), '"')
}

// appendData appends a comma and the one field that holds the exact bytes.
func appendData(dst []byte, v Value) []byte {
	switch {
	case v.embedsJSON() && !HasLineBreak(v.Data) && CheckJSON(v.Data) == nil:
		return append(append(dst, `,"value":`...), v.Data...)
	case !v.embedsJSON() && IsCompactText(v.Data):
		return append(AppendEscaped(append(dst, `,"value":"`...), v.Data), '"')
	}
	return appendBase64Field(dst, v.Data)
}

// IsCompactText reports whether data is UTF-8, and its JSON string is either short or no longer than its
// base64. Other text is sent as base64, because escapes can make it six times as long.
//
// It is internal to Rondo, and may change in any release.
func IsCompactText(data []byte) bool {
	if !utf8.Valid(data) { // first, because it rejects most binary data within a few bytes
		return false
	}
	const alwaysText = 16 << 10
	const longestEscape = len(`\u0000`)
	room := max(alwaysText, base64.StdEncoding.EncodedLen(len(data))) - len(`,"value":""`)
	if longestEscape*len(data) <= room {
		return true
	}

	var escaped [longestEscape << 7]byte
	for chunk := range slices.Chunk(data, len(escaped)/longestEscape) {
		room -= len(AppendEscaped(escaped[:0], chunk))
		if room < 0 {
			return false
		}
	}
	return true
}

// GrowForVersions makes room in dst for large versions and the few fields that may follow them. A buffer
// that grows while they are appended would be copied many times.
//
// It is internal to Rondo, and may change in any release.
func GrowForVersions(dst []byte, versions []Value) []byte {
	const large = 64 << 10
	const otherFields = 1 << 10
	size := 0
	for i := range versions {
		size += base64.StdEncoding.EncodedLen(len(versions[i].Data))
	}
	if size < large {
		return dst
	}
	return slices.Grow(dst, size+otherFields*len(versions))
}

// appendBase64Field appends a comma and the field "base64".
func appendBase64Field(dst, data []byte) []byte {
	dst = append(dst, `,"base64":"`...)
	return append(base64.StdEncoding.AppendEncode(dst, data), '"')
}

// AppendSavedVersion is AppendVersion for backups and restores, which also keep the revision.
//
// It is internal to Rondo, and may change in any release.
func AppendSavedVersion(dst []byte, v Value) []byte {
	return AppendVersion(appendRevision(dst, v), v)
}

// AppendReadableVersion is AppendSavedVersion for output that people and tools such as jq read: JSON
// with line breaks also has "value".
//
// It is internal to Rondo, and may change in any release.
func AppendReadableVersion(dst []byte, v Value) []byte {
	dst = appendMetadata(appendRevision(dst, v), v)
	if v.embedsJSON() && HasLineBreak(v.Data) && CheckJSON(v.Data) == nil {
		dst = AppendJSONLine(append(dst, `,"value":`...), v.Data)
	}
	return appendData(dst, v)
}

func appendRevision(dst []byte, v Value) []byte {
	if v.Revision() == 0 {
		return dst
	}
	return append(AppendString(append(dst, `"version":`...), v.Version), ',')
}

// AppendVersions appends a list of versions, each as AppendSavedVersion does.
//
// It is internal to Rondo, and may change in any release.
func AppendVersions(dst []byte, versions []Value) []byte {
	return AppendVersionsWith(dst, versions, AppendSavedVersion)
}

// AppendVersionsWith appends a list of versions, whose fields appendFields writes.
//
// It is internal to Rondo, and may change in any release.
func AppendVersionsWith(dst []byte, versions []Value, appendFields func([]byte, Value) []byte) []byte {
	dst = append(GrowForVersions(dst, versions), '[')
	for i, v := range versions {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(appendFields(append(dst, '{'), v), '}')
	}
	return append(dst, ']')
}

// ObjectFields yields the fields of a valid JSON object. Unlike encoding/json, it keeps the white space
// around each value, because that is part of the stored bytes. The values alias object.
//
// It is internal to Rondo, and may change in any release.
func ObjectFields(object []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		rest := bytes.TrimSpace(object)
		for bytes.HasPrefix(rest, []byte("{")) || bytes.HasPrefix(rest, []byte(",")) {
			name, value, after, ok := cutField(rest[1:]) // after the brace or comma
			if !ok || !yield(name, value) {
				return
			}
			rest = after
		}
	}
}

// cutField splits b after the field with which it begins. ok is false if there is none.
func cutField(b []byte) (name string, value, rest []byte, ok bool) {
	quoted, rest, ok := jsontext.CutValue(b)
	if !ok || !bytes.HasPrefix(rest, []byte(":")) {
		return "", nil, nil, false
	}
	name, ok = decodeFieldName(bytes.TrimSpace(quoted))
	if !ok {
		return "", nil, nil, false
	}
	value, rest, ok = jsontext.CutValue(rest[1:])
	return name, value, rest, ok
}

// decodeFieldName decodes a JSON string. Names without escapes skip encoding/json, because a
// backup has millions of them.
func decodeFieldName(quoted []byte) (string, bool) {
	if len(quoted) > 1 && utf8.Valid(quoted) && bytes.IndexByte(quoted, '\\') < 0 {
		return string(quoted[1 : len(quoted)-1]), true
	}
	var name string
	err := json.Unmarshal(quoted, &name)
	return name, err == nil
}

// MaxKey is the size limit of a key in bytes. It includes the longest key of a DynamoDB item.
const MaxKey = 2048

// Key is a key in JSON: a string if it is valid UTF-8, else {"base64":"…"}. The Go string holds the
// bytes of the key.
type Key string

// UnmarshalJSON reads either form. It rejects strings that do not encode exactly one byte sequence,
// such as invalid UTF-8 or an unpaired surrogate, because a lenient decoder would map different
// keys to the same one.
func (k *Key) UnmarshalJSON(b []byte) error {
	if plain, ok := plainString(b); ok {
		*k = Key(plain)
		return nil
	}
	s := string(b)
	if strings.HasPrefix(s, `"`) {
		var out string
		if err := json.Unmarshal(b, &out); err != nil {
			return err
		}
		hasReplacement := strings.Contains(s, "\uFFFD") || strings.Contains(strings.ToLower(s), `\ufffd`)
		decoderReplaced := strings.Contains(out, "\uFFFD") && !hasReplacement
		if !utf8.ValidString(s) || decoderReplaced {
			return errors.New(`key is not valid Unicode: write it as {"base64":"…"}`)
		}
		*k = Key(out)
		return nil
	}
	var doc struct {
		Base64 *string `json:"base64"`
	}
	if err := json.Unmarshal(b, &doc); err != nil || doc.Base64 == nil {
		return errors.New(`a key is a string or {"base64":"…"}`)
	}
	raw, err := DecodeBase64(*doc.Base64)
	*k = Key(raw)
	return err
}

// plainString returns what is between the quotes, if b is a JSON string in UTF-8 without escapes. Such
// strings skip encoding/json, because a batch has many.
func plainString(b []byte) ([]byte, bool) {
	plain, ok := jsontext.WithoutQuotes(b)
	return plain, ok && !slices.ContainsFunc(plain, jsontext.NeedsEscape) && utf8.Valid(plain)
}

// MarshalJSON writes the form that UnmarshalJSON reads, with as few escapes as JSON allows.
func (k Key) MarshalJSON() ([]byte, error) { return AppendKey(nil, string(k)), nil }

// AppendKey appends the JSON form of a key.
//
// It is internal to Rondo, and may change in any release.
func AppendKey(dst []byte, key string) []byte {
	if utf8.ValidString(key) {
		return AppendString(dst, key)
	}
	dst = append(dst, `{"base64":"`...)
	dst = base64.StdEncoding.AppendEncode(dst, []byte(key))
	return append(dst, `"}`...)
}

// AppendString appends s, which must be valid UTF-8, as a JSON string with as few escapes as JSON
// allows.
//
// It is internal to Rondo, and may change in any release.
func AppendString(dst []byte, s string) []byte {
	return append(AppendEscaped(append(dst, '"'), s), '"')
}

// AppendEscaped appends s as the inside of a JSON string. It escapes each byte on its own, so s may
// be any piece of a valid UTF-8 text.
//
// It is internal to Rondo, and may change in any release.
func AppendEscaped[T string | []byte](dst []byte, s T) []byte {
	const hex = "0123456789abcdef"
	from := 0
	for i := range len(s) {
		c := s[i]
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		dst = append(dst, s[from:i]...)
		from = i + 1
		switch c {
		case '"', '\\':
			dst = append(dst, '\\', c)
		case '\b':
			dst = append(dst, `\b`...)
		case '\f':
			dst = append(dst, `\f`...)
		case '\n':
			dst = append(dst, `\n`...)
		case '\r':
			dst = append(dst, `\r`...)
		case '\t':
			dst = append(dst, `\t`...)
		default:
			dst = append(dst, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		}
	}
	return append(dst, s[from:]...)
}

// DecodeBase64 reads standard or URL-safe base64, with or without padding.
//
// It is internal to Rondo, and may change in any release.
func DecodeBase64(s string) ([]byte, error) { return decodeBase64([]byte(s)) }

func decodeBase64(text []byte) ([]byte, error) {
	text = bytes.TrimRight(text, "=")
	encoding := base64.RawStdEncoding
	if bytes.ContainsAny(text, "-_") {
		encoding = base64.RawURLEncoding
	}
	data, err := encoding.AppendDecode([]byte{}, text)
	if err != nil {
		return nil, errors.New("not base64: " + strconv.Quote(string(text[:min(len(text), 40)])))
	}
	return data, nil
}
