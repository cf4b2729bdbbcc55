package kv

import (
	"encoding/base64"
	"encoding/json"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/storage/vclock"
)

// Functions named appendX extend a byte slice. Functions named writeX extend the buffer of a
// response, and may flush it.

const (
	// typicalEntryBytes is about the size of a page's entry or a batch's result, without its values.
	typicalEntryBytes = 384

	// chunkSize is how many bytes of a large value are encoded at a time. It is a multiple of 3, so
	// that base64 chunks can be concatenated.
	chunkSize = 24 << 10
)

// valueEncoding is how a value is embedded in a JSON response.
type valueEncoding uint8

const (
	asJSON     valueEncoding = iota // "value" is the value itself
	asText                          // "value" is a JSON string
	asBase64                        // "base64" is a JSON string
	asJSONLine                      // like asJSON, with line breaks replaced by spaces
)

// encodingOf chooses the encoding of a value by its content type.
func encodingOf(sibling *vclock.Sibling) valueEncoding {
	switch {
	case api.IsJSON(sibling.ContentType):
		return asJSON
	case isUTF8Text(sibling.ContentType) && api.IsCompactText(sibling.Value):
		return asText
	}
	return asBase64
}

// prefix returns the JSON that precedes the encoded value.
func (e valueEncoding) prefix() string {
	switch e {
	case asText:
		return `{"value":"`
	case asBase64:
		return `{"base64":"`
	}
	return `{"value":`
}

// suffix returns the JSON that ends the field of the encoded value.
func (e valueEncoding) suffix() string {
	if e == asText || e == asBase64 {
		return `"`
	}
	return ""
}

// append appends a value, or a chunk of one, in this encoding.
func (e valueEncoding) append(dst, value []byte) []byte {
	switch e {
	case asJSON:
		return append(dst, value...)
	case asJSONLine:
		return appendJSONLine(dst, value)
	case asText:
		return api.AppendEscaped(dst, value)
	}
	return base64.StdEncoding.AppendEncode(dst, value)
}

// appendJSONLine appends a chunk of valid JSON with spaces in place of line breaks. That preserves its
// meaning, because JSON allows line breaks only as white space between tokens.
func appendJSONLine(dst, value []byte) []byte {
	for _, c := range value {
		if c == '\r' || c == '\n' {
			c = ' '
		}
		dst = append(dst, c)
	}
	return dst
}

// writeValuesField adds a comma and the "values" field with all siblings that are not tombstones.
func writeValuesField(out *call.Response, object vclock.Object, view view) {
	out.Buf = append(out.Buf, `,"values":[`...)
	needsComma := false
	for i := range object.Siblings {
		sibling := &object.Siblings[i]
		if sibling.Tombstone {
			continue
		}
		if needsComma {
			out.Buf = append(out.Buf, ',')
		}
		needsComma = true
		view.writeSibling(out, sibling)
	}
	out.Buf = append(out.Buf, ']')
}

// writeSibling adds the JSON object for one value and its metadata.
func writeSibling(out *call.Response, sibling *vclock.Sibling) {
	encoding := encodingOf(sibling)
	out.Buf = append(out.Buf, encoding.prefix()...)
	if out.LineFramed && encoding == asJSON && api.HasLineBreak(sibling.Value) {
		// Send both: "value" for clients that parse it, "base64" for those that need the exact bytes.
		writeValue(out, asJSONLine, sibling.Value)
		out.Buf = append(out.Buf, `,"base64":"`...)
		encoding = asBase64
	}
	writeValue(out, encoding, sibling.Value)
	out.Buf = append(out.Buf, encoding.suffix()...)
	out.Buf = appendSiblingMetadata(out.Buf, sibling)
}

// writeValue adds an encoded value. A large one is sent in chunks, so that the buffer stays small.
func writeValue(out *call.Response, encoding valueEncoding, value []byte) {
	if len(value) <= call.MaxBuffered {
		out.Buf = encoding.append(out.Buf, value)
		out.FlushIfLarge()
		return
	}

	out.Flush()
	if encoding == asJSON {
		out.SendChunk(value)
		return
	}
	for len(value) > 0 {
		n := min(chunkSize, len(value))
		out.Buf = encoding.append(out.Buf, value[:n])
		out.Flush()
		value = value[n:]
	}
}

// appendSiblingMetadata appends the fields that follow a value, and the closing brace.
func appendSiblingMetadata(dst []byte, sibling *vclock.Sibling) []byte {
	dst = appendTypeAndTimes(dst, sibling.ContentType, sibling)
	dst = append(dst, `,"version":"`...)
	if sibling.Dot.Actor == vclock.Register {
		dst = strconv.AppendUint(dst, sibling.Time, 10) // the revision
	} else {
		dst = appendDot(dst, sibling.Dot)
	}
	return append(dst, `"}`...)
}

// appendTypeAndTimes appends the fields "content_type", "modified" and "expires".
func appendTypeAndTimes(dst []byte, contentType string, sibling *vclock.Sibling) []byte {
	dst = append(dst, `,"content_type":`...)
	dst = appendString(dst, contentType)
	dst = append(dst, `,"modified":"`...)
	dst = appendTimestamp(dst, sibling.Time)
	dst = append(dst, '"')
	return appendExpiry(dst, sibling.Expiry)
}

// appendExpiry appends the "expires" field, unless expiry is 0.
func appendExpiry(dst []byte, expiry uint64) []byte {
	if expiry == 0 {
		return dst
	}
	dst = append(dst, `,"expires":"`...)
	dst = appendTimestamp(dst, expiry)
	return append(dst, '"')
}

// appendDot appends the ID of a version as ACTOR-COUNTER.
func appendDot(dst []byte, dot vclock.Dot) []byte {
	dst = appendHex(dst, uint64(dot.Actor))
	dst = append(dst, '-')
	return strconv.AppendUint(dst, dot.Counter, 10)
}

// appendKeyFields appends the opening brace and the fields with which every response about one key
// begins. Bucket names and tokens need no escaping.
func appendKeyFields(dst []byte, bucket, key, token string) []byte {
	dst = append(dst, `{"bucket":"`...)
	dst = append(dst, bucket...)
	dst = append(dst, `","key":`...)
	dst = api.AppendKey(dst, key)
	dst = append(dst, `,"context":"`...)
	dst = append(dst, token...)
	return append(dst, '"')
}

// appendReadReceipt appends the receipt of a read. A full receipt lists each replica.
func appendReadReceipt(dst []byte, receipt *api.Receipt, full bool) []byte {
	dst = appendInt(dst, `{"n":`, receipt.N)
	dst = appendInt(dst, `,"required":`, receipt.Required)
	dst = appendInt(dst, `,"replied":`, receipt.Replied)
	dst = append(dst, `,"agreed":`...)
	dst = strconv.AppendBool(dst, receipt.Agreed)
	dst = appendInt(dst, `,"repaired":`, receipt.Repaired)
	if receipt.Lost {
		dst = append(dst, `,"lost":true`...)
	}
	return appendReceiptEnd(dst, receipt, full)
}

// appendWriteReceipt appends the receipt of a write. A full receipt lists each replica.
func appendWriteReceipt(dst []byte, receipt *api.Receipt, full bool) []byte {
	dst = appendInt(dst, `{"n":`, receipt.N)
	dst = appendInt(dst, `,"required":`, receipt.Required)
	dst = appendInt(dst, `,"acked":`, receipt.Acked)
	dst = appendInt(dst, `,"durable":`, receipt.Durable)
	return appendReceiptEnd(dst, receipt, full)
}

// appendReceiptEnd appends the fields with which all receipts end, and the closing brace.
func appendReceiptEnd(dst []byte, receipt *api.Receipt, full bool) []byte {
	dst = appendInt(dst, `,"fallbacks":`, receipt.Fallbacks)
	dst = append(dst, `,"ring":`...)
	dst = strconv.AppendUint(dst, receipt.Ring, 10)
	dst = append(dst, `,"coordinator":`...)
	dst = appendString(dst, receipt.Coordinator)
	dst = append(dst, `,"region":`...)
	dst = appendString(dst, receipt.Region)
	if full {
		replicas, _ := json.Marshal(receipt.Replicas) // cannot fail
		dst = append(dst, `,"replicas":`...)
		dst = append(dst, replicas...)
	}
	return append(dst, '}')
}

// appendString appends a JSON string. It replaces invalid UTF-8, so it must never be used for keys or
// values.
func appendString(dst []byte, s string) []byte {
	if !utf8.ValidString(s) { // this check is much faster than that of ToValidUTF8
		s = strings.ToValidUTF8(s, "\uFFFD")
	}
	return api.AppendString(dst, s)
}

// appendInt appends a literal prefix and a decimal number.
func appendInt(dst []byte, prefix string, n int) []byte {
	dst = append(dst, prefix...)
	return strconv.AppendInt(dst, int64(n), 10)
}

// appendHex appends 16 hexadecimal digits.
func appendHex(dst []byte, n uint64) []byte {
	const digits = "0123456789abcdef"
	for shift := 60; shift >= 0; shift -= 4 {
		dst = append(dst, digits[n>>shift&0xf])
	}
	return dst
}

// appendTimestamp appends RFC 3339 in UTC, with nanoseconds and a fixed length. It adds the fraction itself,
// because package time is several times slower for a layout with trailing zeros.
func appendTimestamp(dst []byte, timestamp uint64) []byte {
	t := timestampToTime(timestamp)
	dst = t.AppendFormat(dst, time.RFC3339)
	end := len(dst) - len("Z")
	dst = strconv.AppendInt(dst[:end], 1e9+int64(t.Nanosecond()), 10)
	dst[end] = '.' // in place of the leading 1
	return append(dst, 'Z')
}

// timestampToTime converts a hybrid timestamp to UTC. It clamps timestamps that overflow an int64 of
// nanoseconds.
func timestampToTime(timestamp uint64) time.Time {
	return time.Unix(0, int64(min(timestamp, math.MaxInt64))).UTC()
}

// timeToTimestamp is the inverse of timestampToTime. Unlike UnixNano, it saturates.
func timeToTimestamp(t time.Time) uint64 { return uint64(max(0, t.Sub(time.Unix(0, 0)))) }

// firstLiveSibling returns the first sibling that is not a tombstone, or nil.
func firstLiveSibling(object vclock.Object) *vclock.Sibling {
	for i := range object.Siblings {
		if !object.Siblings[i].Tombstone {
			return &object.Siblings[i]
		}
	}
	return nil
}

// totalValueBytes returns the total size of an object's values.
func totalValueBytes(object vclock.Object) int64 {
	var size int64
	for i := range object.Siblings {
		size += int64(len(object.Siblings[i].Value))
	}
	return size
}
