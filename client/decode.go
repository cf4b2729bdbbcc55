package client

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
)

// maxScannedDepth is how deeply nested a value may be for objectScanner.
const maxScannedDepth = 100

// decodeResponse decodes a JSON document like json.Unmarshal.
func decodeResponse(body []byte, out api.Response) error {
	if object, ok := out.(*api.Object); ok && scanObject(body, object) {
		return nil
	}
	return json.Unmarshal(body, out)
}

// scanObject decodes the response to a request for one key, several times faster than encoding/json.
// It accepts only the common fields, in the order in which a node writes them, and otherwise returns
// false and leaves object unchanged. If it returns true, json.Unmarshal would have had the same
// result, which FuzzScanObject checks. The values of the object may share memory with body.
func scanObject(body []byte, object *api.Object) bool {
	s := objectScanner{rest: body}
	o := *object
	s.expect(`{"bucket":`)
	o.Bucket = s.text()
	s.expect(`,"key":`)
	o.Key = api.Key(s.text())
	s.expect(`,"context":`)
	o.Context = s.text()
	if s.accept(`,"version":`) {
		o.Version = s.text()
	}
	if s.accept(`,"content_type":`) {
		o.ContentType = s.text()
	}
	if s.accept(`,"expires":`) {
		o.Expires = s.time()
	}
	if s.accept(`,"values":[`) {
		o.Values = []api.Value{s.version()}
		for s.accept(",") {
			o.Values = append(o.Values, s.version())
		}
		s.expect("]")
	}
	s.expect(`,"receipt":`)
	s.receipt(&o.Receipt)
	s.expect("}")
	s.skipSpace()

	if s.failed || len(s.rest) > 0 {
		return false
	}
	*object = o
	return true
}

// objectScanner consumes JSON. Once it has failed, nothing is left to consume, and its results are
// meaningless.
type objectScanner struct {
	rest   []byte
	failed bool
}

func (s *objectScanner) fail() {
	s.failed = true
	s.rest = nil
}

// accept consumes a literal, if that comes next.
func (s *objectScanner) accept(literal string) bool {
	if len(s.rest) < len(literal) || string(s.rest[:len(literal)]) != literal {
		return false
	}
	s.rest = s.rest[len(literal):]
	return true
}

// expect consumes a literal, which must come next.
func (s *objectScanner) expect(literal string) {
	if !s.accept(literal) {
		s.fail()
	}
}

// consumedSince returns what was consumed since rest was start.
func (s *objectScanner) consumedSince(start []byte) []byte { return start[:len(start)-len(s.rest)] }

// version consumes one element of "values".
func (s *objectScanner) version() (v api.Value) {
	var encoded, embedded []byte
	if s.accept(`{"base64":`) {
		encoded = s.plainString()
	} else {
		s.expect(`{"value":`)
		start := s.rest
		s.skipValue(0)
		embedded = s.consumedSince(start)
	}
	s.expect(`,"content_type":`)
	v.ContentType = s.text()
	s.expect(`,"modified":`)
	v.Modified = s.time()
	if s.accept(`,"expires":`) {
		v.Expires = s.time()
	}
	s.expect(`,"version":`)
	v.Version = s.text()
	s.expect("}")
	if s.failed {
		return v
	}

	var err error
	switch {
	case embedded == nil:
		v.Data, err = api.DecodeBase64(string(encoded))
	case api.IsJSON(v.ContentType):
		v.Data = slices.Clip(embedded)
	case v.ContentType == "" || !utf8.Valid(embedded):
		s.fail()
	default:
		v.Data, err = unquote(embedded)
	}
	if err != nil {
		s.fail()
	}
	return v
}

// unquote returns the bytes of a JSON string. quoted must be valid JSON in UTF-8.
func unquote(quoted []byte) ([]byte, error) {
	last := len(quoted) - 1
	if quoted[0] == '"' && quoted[last] == '"' && bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1:last:last], nil
	}
	var text string
	err := json.Unmarshal(quoted, &text)
	return []byte(text), err
}

// receipt consumes a receipt without a list of replicas.
func (s *objectScanner) receipt(r *api.Receipt) {
	s.expect(`{"n":`)
	r.N = s.count()
	s.expect(`,"required":`)
	r.Required = s.count()
	if s.accept(`,"acked":`) {
		r.Acked = s.count()
		s.expect(`,"durable":`)
		r.Durable = s.count()
	} else {
		s.expect(`,"replied":`)
		r.Replied = s.count()
		r.Agreed = s.accept(`,"agreed":true`)
		if !r.Agreed {
			s.expect(`,"agreed":false`)
		}
		s.expect(`,"repaired":`)
		r.Repaired = s.count()
	}
	s.expect(`,"standins":`)
	r.Fallbacks = s.count()
	s.expect(`,"ring":`)
	r.Ring = uint64(s.count())
	s.expect(`,"coordinator":`)
	r.Coordinator = s.text()
	s.expect(`,"region":`)
	r.Region = s.text()
	s.expect("}")
}

// count consumes a non-negative integer of at most nine digits, which fits any int.
func (s *objectScanner) count() (n int) {
	digits := s.integer()
	if len(digits) > 9 {
		s.fail()
		return 0
	}
	for _, digit := range digits {
		n = 10*n + int(digit-'0')
	}
	return n
}

// text consumes a string without escapes.
func (s *objectScanner) text() string { return string(s.plainString()) }

// plainString consumes a string in UTF-8 without escapes, and returns what is between the quotes.
func (s *objectScanner) plainString() []byte {
	s.expect(`"`)
	plain := s.plainBytes()
	s.expect(`"`)
	if !utf8.Valid(plain) {
		s.fail()
	}
	return plain
}

func (s *objectScanner) time() (t time.Time) {
	if err := t.UnmarshalText(s.plainString()); err != nil {
		s.fail()
	}
	return t
}

// areAllPlain reports whether none of eight bytes is a control character, a quote or a backslash.
func areAllPlain(word uint64) bool {
	const ones = 0x0101010101010101
	// Subtracting sets the high bit of a byte that is below the subtrahend, and XOR turns a match into 0.
	// Bytes that had their high bit set before are ignored.
	control := word - ' '*ones
	quote := (word ^ '"'*ones) - ones
	backslash := (word ^ '\\'*ones) - ones
	return (control|quote|backslash)&^word&(0x80*ones) == 0
}

// plainBytes consumes the bytes of a string up to its end or its next escape.
func (s *objectScanner) plainBytes() []byte {
	rest := s.rest
	n := 0
	for n+8 <= len(rest) && areAllPlain(binary.LittleEndian.Uint64(rest[n:])) {
		n += 8
	}
	for n < len(rest) && rest[n] >= ' ' && rest[n] != '"' && rest[n] != '\\' {
		n++
	}
	s.rest = rest[n:]
	return rest[:n]
}

// skipValue consumes any valid JSON value (RFC 8259), and the white space around it.
func (s *objectScanner) skipValue(depth int) {
	s.skipSpace()
	switch {
	case len(s.rest) == 0 || depth > maxScannedDepth:
		s.fail()
	case s.rest[0] == '"':
		s.skipString()
	case s.accept("{"):
		s.skipFields(depth + 1)
	case s.accept("["):
		s.skipElements(depth + 1)
	case s.accept("true"), s.accept("false"), s.accept("null"):
	default:
		s.skipNumber()
	}
	s.skipSpace()
}

// skipFields consumes the rest of an object.
func (s *objectScanner) skipFields(depth int) {
	s.skipSpace()
	if s.accept("}") {
		return
	}
	for more := true; more; more = s.accept(",") {
		s.skipSpace()
		s.skipString()
		s.skipSpace()
		s.expect(":")
		s.skipValue(depth)
	}
	s.expect("}")
}

// skipElements consumes the rest of an array.
func (s *objectScanner) skipElements(depth int) {
	s.skipSpace()
	if s.accept("]") {
		return
	}
	for more := true; more; more = s.accept(",") {
		s.skipValue(depth)
	}
	s.expect("]")
}

func (s *objectScanner) skipString() {
	s.expect(`"`)
	s.plainBytes()
	for s.accept(`\`) {
		if s.accept("u") {
			for range 4 {
				s.expectOneOf("0123456789abcdefABCDEF")
			}
		} else {
			s.expectOneOf(`"\/bfnrt`)
		}
		s.plainBytes()
	}
	s.expect(`"`)
}

func (s *objectScanner) expectOneOf(choices string) {
	if len(s.rest) == 0 || strings.IndexByte(choices, s.rest[0]) < 0 {
		s.fail()
		return
	}
	s.rest = s.rest[1:]
}

func (s *objectScanner) skipNumber() {
	s.accept("-")
	s.integer()
	if s.accept(".") {
		s.digits()
	}
	if s.accept("e") || s.accept("E") {
		if !s.accept("+") {
			s.accept("-")
		}
		s.digits()
	}
}

// integer consumes one or more digits without a leading zero, or a single zero.
func (s *objectScanner) integer() []byte {
	digits := s.digits()
	if len(digits) > 1 && digits[0] == '0' {
		s.fail()
	}
	return digits
}

// digits consumes one or more digits.
func (s *objectScanner) digits() []byte {
	start := s.rest
	for len(s.rest) > 0 && '0' <= s.rest[0] && s.rest[0] <= '9' {
		s.rest = s.rest[1:]
	}
	digits := s.consumedSince(start)
	if len(digits) == 0 {
		s.fail()
	}
	return digits
}

func (s *objectScanner) skipSpace() {
	for len(s.rest) > 0 && isSpace(s.rest[0]) {
		s.rest = s.rest[1:]
	}
}

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\r' || c == '\t' }
