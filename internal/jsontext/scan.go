package jsontext

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// This file checks the grammar of RFC 8259. It accepts the same texts as json.Valid, but also finds the
// end of a value and limits its depth, in the same pass. Every write of a JSON value runs it.
//
// Each skip function takes the position at which its element begins, and returns the position after
// it, or a negative error code. depthLeft is how many more objects and arrays may be opened.

// The error codes of the skip functions.
const (
	malformed = -1
	tooDeep   = -2
)

// MaxDepth is the nesting limit of encoding/json.
const MaxDepth = 10_000

// The errors of ValueLength.
var (
	ErrSyntax = errors.New("the JSON is malformed")
	ErrDepth  = errors.New("the JSON is nested too deeply")
)

// ValueLength returns the length in bytes of the JSON value with which b begins, including the white
// space around it. It fails if the value is malformed, or nested deeper than maxDepth levels. It does
// not check that strings are UTF-8.
func ValueLength(b []byte, maxDepth int) (int, error) {
	end := skipValue(b, 0, maxDepth)
	switch end {
	case malformed:
		return 0, ErrSyntax
	case tooDeep:
		return 0, ErrDepth
	}
	return end, nil
}

// CutValue splits b after its first value and the white space around that. ok is false if b does not
// begin with a value that json.Valid accepts. Both results alias b.
func CutValue(b []byte) (value, rest []byte, ok bool) {
	end, err := ValueLength(b, MaxDepth)
	return b[:end:end], b[end:], err == nil
}

// byteAt returns the byte at a position, or 0 if there is none. No rule of the grammar accepts 0.
func byteAt(b []byte, i int) byte {
	if i < 0 || i >= len(b) {
		return 0
	}
	return b[i]
}

// skipSpace skips optional white space. It passes an error code on.
func skipSpace(b []byte, i int) int {
	for {
		switch byteAt(b, i) {
		case ' ', '\t', '\n', '\r':
			i++
		default:
			return i
		}
	}
}

// skipValue skips a value and the white space around it.
func skipValue(b []byte, i, depthLeft int) int {
	return skipSpace(b, skipBareValue(b, skipSpace(b, i), depthLeft))
}

// skipBareValue skips a value without white space around it.
func skipBareValue(b []byte, i, depthLeft int) int {
	switch byteAt(b, i) {
	case '"':
		return skipString(b, i)
	case '{':
		return skipList(b, i, depthLeft, '}', skipField)
	case '[':
		return skipList(b, i, depthLeft, ']', skipValue)
	case 't':
		return skipLiteral(b, i, "true")
	case 'f':
		return skipLiteral(b, i, "false")
	case 'n':
		return skipLiteral(b, i, "null")
	}
	return skipNumber(b, i)
}

// skipList skips an object or an array.
func skipList(b []byte, i, depthLeft int, closing byte, skipElement func(b []byte, i, depthLeft int) int) int {
	if depthLeft == 0 {
		return tooDeep
	}
	i = skipSpace(b, i+1)
	if byteAt(b, i) == closing {
		return i + 1
	}
	for {
		i = skipElement(b, i, depthLeft-1)
		if i < 0 {
			return i
		}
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

// skipField skips a name, a colon and a value, and the white space around them.
func skipField(b []byte, i, depthLeft int) int {
	_, i = cutName(b, i)
	if i < 0 {
		return i
	}
	return skipValue(b, i, depthLeft)
}

// cutName skips the name of a field, the white space around it and the colon. It also returns the name.
func cutName(b []byte, i int) (quoted []byte, next int) {
	start := skipSpace(b, i)
	if byteAt(b, start) != '"' {
		return nil, malformed
	}
	end := skipString(b, start)
	colon := skipSpace(b, end)
	if byteAt(b, colon) != ':' {
		return nil, malformed
	}
	return b[start:end], colon + 1
}

func skipLiteral(b []byte, i int, literal string) int {
	if !bytes.HasPrefix(b[i:], []byte(literal)) {
		return malformed
	}
	return i + len(literal)
}

func skipString(b []byte, i int) int {
	i++
	for i != malformed {
		for i+8 <= len(b) && IsPlainWord(binary.LittleEndian.Uint64(b[i:])) {
			i += 8
		}
		for i < len(b) && !NeedsEscape(b[i]) {
			i++
		}
		if byteAt(b, i) == '"' {
			return i + 1
		}
		i = skipEscape(b, i)
	}
	return malformed
}

func skipEscape(b []byte, i int) int {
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

func skipNumber(b []byte, i int) int {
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
