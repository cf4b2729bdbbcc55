package client

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/jsontext"
)

// typicalTextBytes is enough for all strings of most responses: names, the context and a version.
const typicalTextBytes = 160

// decodeResponse decodes a JSON document like json.Unmarshal.
func decodeResponse(body []byte, out api.Response) error {
	if scanResponse(body, out) {
		return nil
	}
	return json.Unmarshal(body, out)
}

// scanResponse is scanObject for all responses that the scanner knows.
func scanResponse(body []byte, out api.Response) bool {
	switch out := out.(type) {
	case *api.Object:
		return scanObject(body, out)
	case *api.Page[api.Object]:
		return scanPage(body, out, (*objectScanner).object)
	case *api.Page[api.Key]:
		return scanPage(body, out, (*objectScanner).key)
	case *api.Results:
		return scanResults(body, out)
	}
	return false
}

// scanObject decodes the response to a request for one key, several times faster than encoding/json.
// It takes fields in any order, and skips unknown ones, so that it stays fast when newer nodes add some.
// For uncommon input, such as a binary key or a full receipt, it returns false and leaves object
// unchanged. If it returns true, json.Unmarshal would have had the same result, which FuzzScanObject
// checks. The values of the object may share memory with body.
func scanObject(body []byte, object *api.Object) bool {
	s := objectScanner{rest: body}
	s.texts.Grow(typicalTextBytes)
	o := *object
	s.object(&o)
	if !s.isComplete() {
		return false
	}
	*object = o
	return true
}

// decodeEvent decodes a line of a watch like json.Unmarshal. The result does not share the memory of line.
func decodeEvent(line []byte) (api.WatchEvent, error) {
	s := objectScanner{rest: line, copiesValues: true}
	s.texts.Grow(typicalTextBytes)
	var change api.WatchEvent
	for name := range s.fields {
		switch string(name) {
		case "key":
			s.key(&change.Key)
		case "context":
			change.Context = s.text()
		case "values":
			change.Values = s.versions()
		default:
			s.fail() // other events are rare
		}
	}
	if s.isComplete() {
		return change, nil
	}
	var event api.WatchEvent
	err := json.Unmarshal(line, &event)
	return event, err
}

// object consumes the response for one key, or an element of a page with values.
func (s *objectScanner) object(o *api.Object) {
	for name := range s.fields {
		switch string(name) {
		case "bucket":
			o.Bucket = s.text()
		case "key":
			s.key(&o.Key)
		case "context":
			o.Context = s.text()
		case "values":
			o.Values = s.versions()
		case "version":
			o.Version = s.text()
		case "content_type":
			o.ContentType = s.text()
		case "expires":
			o.Expires = s.time()
		case "replayed":
			o.Replayed = s.boolean()
		case "result_expired":
			o.ResultExpired = s.boolean()
		case "receipt":
			s.receipt(&o.Receipt)
		default:
			s.skipValue()
		}
	}
}

// objectScanner consumes JSON. Once it has failed, nothing is left to consume, and its results are
// meaningless.
type objectScanner struct {
	rest   []byte
	failed bool
	texts  strings.Builder // holds the results of text, so that they share an allocation

	// copiesValues is set for responses with many keys, or one value that the caller keeps would keep them all
	// in memory.
	copiesValues bool
}

// isComplete reports whether the whole input was consumed.
func (s *objectScanner) isComplete() bool {
	return !s.failed && len(bytes.TrimLeft(s.rest, " \t\r\n")) == 0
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

// fields consumes an object that is not empty. It yields the name of each field, and the caller must
// then consume the value.
func (s *objectScanner) fields(yield func(name []byte) bool) {
	s.expect("{")
	for yield(s.fieldName()) {
		if !s.accept(",") {
			s.expect("}")
			return
		}
	}
}

// fieldName consumes a name in snake case, and its colon. Other names fail, because they might be known
// ones: encoding/json resolves escapes and ignores case.
func (s *objectScanner) fieldName() []byte {
	s.expect(`"`)
	length := 0
	for length < len(s.rest) && isSnakeCase(s.rest[length]) {
		length++
	}
	name := s.rest[:length]
	s.rest = s.rest[length:]
	s.expect(`":`)
	return name
}

func isSnakeCase(c byte) bool { return 'a' <= c && c <= 'z' || c == '_' || '0' <= c && c <= '9' }

// skipValue consumes the value of an unknown field.
func (s *objectScanner) skipValue() { s.value() }

// value consumes any JSON value, and returns it with the white space around it.
func (s *objectScanner) value() []byte {
	length, err := jsontext.ValueLength(s.rest, api.MaxJSONDepth)
	if err != nil {
		s.fail()
		return nil
	}
	value := s.rest[:length:length]
	s.rest = s.rest[length:]
	return value
}

// versions consumes a list of versions that is not empty.
func (s *objectScanner) versions() []api.Value {
	s.expect("[")
	versions := []api.Value{s.version()}
	for s.accept(",") {
		versions = append(versions, s.version())
	}
	s.expect("]")
	return versions
}

// version consumes one element of "values".
func (s *objectScanner) version() (v api.Value) {
	var encoded, embedded []byte
	for name := range s.fields {
		switch string(name) {
		case "base64":
			encoded = s.plainString()
		case "value":
			embedded = s.value()
		case "content_type":
			v.ContentType = s.text()
		case "modified":
			v.Modified = s.time()
		case "expires":
			v.Expires = s.time()
		case "version":
			v.Version = s.text()
		case "partial":
			v.Partial = s.boolean()
		default:
			s.skipValue()
		}
	}
	if s.failed {
		return v
	}

	var err error
	switch {
	case encoded != nil && embedded != nil:
		s.fail() // api.Value compares the two
	case encoded != nil:
		v.Data, err = api.DecodeBase64(string(encoded))
	case embedded == nil:
		s.fail()
	case api.IsJSON(v.ContentType):
		v.Data = embedded
	case v.ContentType == "" || !utf8.Valid(embedded):
		s.fail()
	default:
		v.Data, err = jsontext.Unquote(embedded)
	}
	if err != nil || v.Data == nil {
		s.fail()
	}
	if s.copiesValues && encoded == nil {
		v.Data = bytes.Clone(v.Data)
	}
	return v
}

// receipt consumes a receipt without a list of replicas.
func (s *objectScanner) receipt(r *api.Receipt) {
	for name := range s.fields {
		switch string(name) {
		case "n":
			r.N = s.count()
		case "required":
			r.Required = s.count()
		case "acked":
			r.Acked = s.count()
		case "durable":
			r.Durable = s.count()
		case "replied":
			r.Replied = s.count()
		case "agreed":
			r.Agreed = s.boolean()
		case "repaired":
			r.Repaired = s.count()
		case "lost":
			r.Lost = s.boolean()
		case "fallbacks":
			r.Fallbacks = s.count()
		case "ring":
			r.Ring = uint64(s.count())
		case "coordinator":
			r.Coordinator = s.text()
		case "region":
			r.Region = s.text()
		case "replicas":
			s.fail()
		default:
			s.skipValue()
		}
	}
}

func (s *objectScanner) boolean() bool {
	if s.accept("true") {
		return true
	}
	s.expect("false")
	return false
}

// count consumes a non-negative integer that fits any int.
func (s *objectScanner) count() int {
	n, err := strconv.ParseUint(string(s.value()), 10, 31)
	if err != nil {
		s.fail()
	}
	return int(n)
}

// key consumes a key in UTF-8 without escapes.
func (s *objectScanner) key(k *api.Key) { *k = api.Key(s.text()) }

// text consumes a string without escapes.
func (s *objectScanner) text() string {
	start := s.texts.Len()
	s.texts.Write(s.plainString())
	return s.texts.String()[start:]
}

// plainString consumes a string in UTF-8 without escapes, and returns what is between the quotes.
func (s *objectScanner) plainString() []byte {
	plain, ok := jsontext.WithoutQuotes(s.value())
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
