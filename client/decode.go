package client

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
)

// typicalTextBytes is enough for all strings of most responses: names, the context and a version.
const typicalTextBytes = 160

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
	s.texts.Grow(typicalTextBytes)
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

	if s.failed || len(bytes.TrimLeft(s.rest, " \t\r\n")) > 0 {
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
	texts  strings.Builder // holds the results of text, so that they share an allocation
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

// value consumes any JSON value, and returns it with the white space around it.
func (s *objectScanner) value() []byte {
	length, ok := api.JSONValueLength(s.rest)
	if !ok {
		s.fail()
		return nil
	}
	value := s.rest[:length:length]
	s.rest = s.rest[length:]
	return value
}

// version consumes one element of "values".
func (s *objectScanner) version() (v api.Value) {
	var encoded, embedded []byte
	if s.accept(`{"base64":`) {
		encoded = s.plainString()
	} else {
		s.expect(`{"value":`)
		embedded = s.value()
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
		v.Data = embedded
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

// withoutQuotes returns what is between the quotes of a JSON value, if that is a string without escapes
// and without white space around it.
func withoutQuotes(value []byte) (plain []byte, ok bool) {
	last := len(value) - 1
	if last < 1 || value[0] != '"' || value[last] != '"' || bytes.IndexByte(value, '\\') >= 0 {
		return nil, false
	}
	return value[1:last:last], true
}

// unquote returns the bytes of a JSON string. quoted must be valid JSON in UTF-8.
func unquote(quoted []byte) ([]byte, error) {
	if plain, ok := withoutQuotes(quoted); ok {
		return plain, nil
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
	s.expect(`,"fallbacks":`)
	r.Fallbacks = s.count()
	s.expect(`,"ring":`)
	r.Ring = uint64(s.count())
	s.expect(`,"coordinator":`)
	r.Coordinator = s.text()
	s.expect(`,"region":`)
	r.Region = s.text()
	s.expect("}")
}

// count consumes a non-negative integer that fits any int.
func (s *objectScanner) count() int {
	n, err := strconv.ParseUint(string(s.value()), 10, 31)
	if err != nil {
		s.fail()
	}
	return int(n)
}

// text consumes a string without escapes.
func (s *objectScanner) text() string {
	start := s.texts.Len()
	s.texts.Write(s.plainString())
	return s.texts.String()[start:]
}

// plainString consumes a string in UTF-8 without escapes, and returns what is between the quotes.
func (s *objectScanner) plainString() []byte {
	plain, ok := withoutQuotes(s.value())
	if !ok || !utf8.Valid(plain) {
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
