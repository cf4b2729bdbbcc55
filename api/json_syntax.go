package api

import (
	"bytes"
	"encoding/binary"

	"github.com/rondodb/rondo/internal/jsontext"
)

// This file checks the grammar of RFC 8259. It accepts the same texts as json.Valid, which makes an
// indirect call for each byte and is several times slower. Every write of a JSON value runs it.
//
// Each skip function takes the position at which its element begins, and returns the position after
// it, or malformed. depth is the number of objects and arrays around the element.

const malformed = -1

// JSONValueLength returns the length in bytes of the JSON value with which b begins, including the white
// space around it. ok is false if the value is malformed, or nested deeper than MaxJSONDepth. It does
// not check that strings are UTF-8.
func JSONValueLength(b []byte) (length int, ok bool) {
	end := skipJSONValue(b, 0, 0)
	if end == malformed {
		return 0, false
	}
	return end, true
}

// hasJSONSyntax reports whether b is one JSON value, nested at most MaxJSONDepth levels deep.
func hasJSONSyntax(b []byte) bool { return skipJSONValue(b, 0, 0) == len(b) }

// byteAt returns the byte at a position, or 0 if there is none. No rule of the grammar accepts 0.
func byteAt(b []byte, i int) byte {
	if i < 0 || i >= len(b) {
		return 0
	}
	return b[i]
}

// skipJSONSpace skips optional white space. It passes malformed on.
func skipJSONSpace(b []byte, i int) int {
	for {
		switch byteAt(b, i) {
		case ' ', '\t', '\n', '\r':
			i++
		default:
			return i
		}
	}
}

// skipJSONValue skips a value and the white space around it.
func skipJSONValue(b []byte, i, depth int) int {
	i = skipJSONSpace(b, i)
	switch byteAt(b, i) {
	case '"':
		i = skipJSONString(b, i)
	case '{':
		i = skipJSONList(b, i, depth, '}', skipJSONField)
	case '[':
		i = skipJSONList(b, i, depth, ']', skipJSONValue)
	case 't':
		i = skipJSONLiteral(b, i, "true")
	case 'f':
		i = skipJSONLiteral(b, i, "false")
	case 'n':
		i = skipJSONLiteral(b, i, "null")
	default:
		i = skipJSONNumber(b, i)
	}
	return skipJSONSpace(b, i)
}

// skipJSONList skips an object or an array.
func skipJSONList(b []byte, i, depth int, closing byte, skipElement func(b []byte, i, depth int) int) int {
	if depth == MaxJSONDepth {
		return malformed
	}
	i = skipJSONSpace(b, i+1)
	if byteAt(b, i) == closing {
		return i + 1
	}
	for {
		i = skipElement(b, i, depth+1)
		switch byteAt(b, i) {
		case ',':
			i++
		case closing:
			return i + 1
		default:
			return malformed
		}
	}
}

// skipJSONField skips a name, a colon and a value, and the white space around them.
func skipJSONField(b []byte, i, depth int) int {
	i = skipJSONSpace(b, i)
	if byteAt(b, i) != '"' {
		return malformed
	}
	i = skipJSONSpace(b, skipJSONString(b, i))
	if byteAt(b, i) != ':' {
		return malformed
	}
	return skipJSONValue(b, i+1, depth)
}

func skipJSONLiteral(b []byte, i int, literal string) int {
	if !bytes.HasPrefix(b[i:], []byte(literal)) {
		return malformed
	}
	return i + len(literal)
}

func skipJSONString(b []byte, i int) int {
	i++
	for i != malformed {
		for i+8 <= len(b) && jsontext.IsPlainWord(binary.LittleEndian.Uint64(b[i:])) {
			i += 8
		}
		for i < len(b) && !jsontext.NeedsEscape(b[i]) {
			i++
		}
		if byteAt(b, i) == '"' {
			return i + 1
		}
		i = skipJSONEscape(b, i)
	}
	return malformed
}

func skipJSONEscape(b []byte, i int) int {
	if byteAt(b, i) != '\\' {
		return malformed
	}
	switch byteAt(b, i+1) {
	case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
		return i + 2
	case 'u':
		for digit := range 4 {
			if !isHexDigit(byteAt(b, i+2+digit)) {
				return malformed
			}
		}
		return i + 6
	}
	return malformed
}

func skipJSONNumber(b []byte, i int) int {
	if byteAt(b, i) == '-' {
		i++
	}
	if byteAt(b, i) == '0' {
		i++
	} else {
		i = skipDigits(b, i)
	}

	if byteAt(b, i) == '.' {
		i = skipDigits(b, i+1)
	}
	if c := byteAt(b, i); c != 'e' && c != 'E' {
		return i
	}
	i++
	if sign := byteAt(b, i); sign == '+' || sign == '-' {
		i++
	}
	return skipDigits(b, i)
}

// skipDigits skips one or more digits.
func skipDigits(b []byte, i int) int {
	if !isDigit(byteAt(b, i)) {
		return malformed
	}
	for isDigit(byteAt(b, i)) {
		i++
	}
	return i
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isHexDigit(c byte) bool { return isDigit(c) || 'a' <= c && c <= 'f' || 'A' <= c && c <= 'F' }
