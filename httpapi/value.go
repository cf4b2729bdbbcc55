package httpapi

import (
	"encoding/base64"
	"encoding/json"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/storage/vclock"
)

// form is how a JSON answer shows a value.
type form uint8

const (
	formJSON form = iota
	formText
	formBase64
	formJSONLine // JSON with its line breaks replaced by spaces
)

func formOf(s *vclock.Sibling) form {
	switch {
	case api.IsJSON(s.ContentType):
		return formJSON
	case isText(s.ContentType) && utf8.Valid(s.Value):
		return formText
	}
	return formBase64
}

// opening returns what comes before the value's own bytes.
func (f form) opening() string {
	switch f {
	case formText:
		return `{"value":"`
	case formBase64:
		return `{"base64":"`
	}
	return `{"value":`
}

// closing returns what comes after the value's own bytes.
func (f form) closing() string {
	if f == formText || f == formBase64 {
		return `"`
	}
	return ""
}

// append appends the value, or a piece of it, in this form.
func (f form) append(dst, value []byte) []byte {
	switch f {
	case formJSON:
		return append(dst, value...)
	case formJSONLine:
		return appendJSONLine(dst, value)
	case formText:
		return api.AppendEscaped(dst, value)
	}
	return base64.StdEncoding.AppendEncode(dst, value)
}

// appendJSONLine appends a piece of valid JSON without line breaks. That keeps its meaning, because
// JSON allows them only as white space between tokens.
func appendJSONLine(dst, value []byte) []byte {
	for _, c := range value {
		if c == '\r' || c == '\n' {
			c = ' '
		}
		dst = append(dst, c)
	}
	return dst
}

// appendDetails appends the rest of the JSON object that begins with a value.
func appendDetails(dst []byte, f form, s *vclock.Sibling) []byte {
	dst = append(dst, f.closing()...)
	dst = append(dst, `,"content_type":`...)
	dst = appendString(dst, s.ContentType)
	dst = append(dst, `,"modified":"`...)
	dst = timeOf(s.Time).AppendFormat(dst, timeForm)
	dst = append(dst, '"')
	dst = appendExpiry(dst, s.Expiry)
	dst = append(dst, `,"version":"`...)
	if s.Dot.Actor == vclock.Register {
		dst = strconv.AppendUint(dst, s.Time, 10)
	} else {
		dst = appendVersion(dst, s.Dot)
	}
	return append(dst, `"}`...)
}

// timeForm is the format of times: to the nanosecond, and always of the same length.
const timeForm = "2006-01-02T15:04:05.000000000Z"

// appendExpiry appends when a version expires, if it does.
func appendExpiry(dst []byte, at uint64) []byte {
	if at == 0 {
		return dst
	}
	dst = append(dst, `,"expires":"`...)
	dst = timeOf(at).AppendFormat(dst, timeForm)
	return append(dst, '"')
}

// appendVersion appends a version's name: who wrote it, and the number of that write to the key.
func appendVersion(dst []byte, d vclock.Dot) []byte {
	dst = appendHex(dst, uint64(d.Actor))
	dst = append(dst, '-')
	return strconv.AppendUint(dst, d.Counter, 10)
}

// nextValue returns the index of the next sibling, from i on, that is a value; len(siblings) if
// there is none.
func nextValue(siblings []vclock.Sibling, i int) int {
	for i < len(siblings) && siblings[i].Tombstone {
		i++
	}
	return i
}

// valueBytes returns the total size of an object's values.
func valueBytes(o vclock.Object) (n int64) {
	for i := range o.Siblings {
		n += int64(len(o.Siblings[i].Value))
	}
	return n
}

// Values larger than this are written in pieces instead of being gathered first.
const (
	maxGathered = 32 << 10
	piece       = 24 << 10 // a multiple of 3, so that pieces of base64 fit together
)

// appendValues appends the elements of "values". If the answer grows large, it sends what there is
// in between.
func (x *request) appendValues(o vclock.Object) {
	first := nextValue(o.Siblings, 0)
	for i := first; i < len(o.Siblings); i = nextValue(o.Siblings, i+1) {
		s := &o.Siblings[i]
		if i > first {
			x.buf = append(x.buf, ',')
		}
		f := formOf(s)
		x.buf = append(x.buf, f.opening()...)
		if x.lineFramed && f == formJSON && api.HasLineBreak(s.Value) {
			// "value" is for those who parse it, "base64" for those who need the exact bytes.
			x.appendValue(formJSONLine, s.Value)
			x.buf = append(x.buf, `,"base64":"`...)
			f = formBase64
		}
		x.appendValue(f, s.Value)
		x.buf = appendDetails(x.buf, f, s)
	}
}

func (x *request) appendValue(f form, value []byte) {
	if len(value) <= maxGathered {
		x.buf = f.append(x.buf, value)
		x.flushIfLarge()
		return
	}
	x.flush()
	if f == formJSON {
		x.write(value)
		return
	}
	for len(value) > 0 {
		n := min(piece, len(value))
		x.buf = f.append(x.buf, value[:n])
		x.flush()
		value = value[n:]
	}
}

// appendStart appends the members with which every answer about a key begins.
func (x *request) appendStart(dst []byte, token string) []byte {
	dst = append(dst, `{"bucket":"`...)
	dst = append(dst, x.bucket...)
	dst = append(dst, `","key":`...)
	dst = api.AppendKey(dst, x.key)
	dst = append(dst, `,"context":"`...)
	dst = append(dst, token...)
	return append(dst, '"')
}

// appendReceipt appends the receipt, which says what an answer is based on.
func appendReceipt(dst []byte, r *quorum.Receipt, write, full bool) []byte {
	dst = appendInt(dst, `{"n":`, r.N)
	dst = appendInt(dst, `,"required":`, r.Required)
	if write {
		dst = appendInt(dst, `,"acked":`, r.Acked)
		dst = appendInt(dst, `,"durable":`, r.Durable)
	} else {
		dst = appendInt(dst, `,"replied":`, r.Replied)
		dst = strconv.AppendBool(append(dst, `,"agreed":`...), r.Agreed)
		dst = appendInt(dst, `,"repaired":`, r.Repaired)
		if r.Lost {
			dst = append(dst, `,"lost":true`...)
		}
	}
	dst = appendInt(dst, `,"standins":`, r.Standins)
	dst = append(dst, `,"ring":`...)
	dst = strconv.AppendUint(dst, r.Ring, 10)
	dst = append(dst, `,"coordinator":`...)
	dst = appendString(dst, r.Coordinator)
	dst = append(dst, `,"region":`...)
	dst = appendString(dst, r.Region)
	if full {
		replicas, _ := json.Marshal(r.Replicas) // cannot fail
		dst = append(append(dst, `,"replicas":`...), replicas...)
	}
	return append(dst, '}')
}

// appendString appends a JSON string, and replaces what is not valid UTF-8. It is for texts of this
// program, never for keys or values.
func appendString(dst []byte, s string) []byte {
	return api.AppendString(dst, strings.ToValidUTF8(s, "\uFFFD"))
}

func appendInt(dst []byte, name string, n int) []byte {
	dst = append(dst, name...)
	return strconv.AppendInt(dst, int64(n), 10)
}

// appendHex appends 16 hexadecimal digits.
func appendHex(dst []byte, n uint64) []byte {
	const hex = "0123456789abcdef"
	for shift := 60; shift >= 0; shift -= 4 {
		dst = append(dst, hex[n>>shift&15])
	}
	return dst
}

// timeOf converts a hybrid timestamp to a time, up to the last one that time.Time can count in
// nanoseconds.
func timeOf(t uint64) time.Time {
	return time.Unix(0, int64(min(t, 1<<63-1))).UTC()
}
