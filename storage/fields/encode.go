package fields

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/rondodb/rondo/internal/jsontext"
)

// The first byte of an encoded value is its kind. No encoded value is a prefix of another one.
const (
	kindOversized = 0x00 // not a value; see OversizedRange
	kindUnindexed = 0x01 // not a value; see UnindexedRange
	kindLocked    = 0x02 // not a value; see LockedRange
	kindMissing   = 0x08 // a later field of a compound index has no value; no text of a query encodes as this
	kindFalse     = 0x10
	kindTrue      = 0x11
	kindNumber    = 0x20
	kindString    = 0x30
	kindEnd       = 0x40 // sorts after all values
)

// appendJSON appends the encoding of a JSON value. It returns false for a value that is not indexed.
func appendJSON(b []byte, value json.RawMessage) ([]byte, bool) {
	if len(value) == 0 {
		return b, false
	}
	switch c := value[0]; {
	case c == 'f':
		return append(b, kindFalse), true
	case c == 't':
		return append(b, kindTrue), true
	case c == '"':
		if plain, ok := jsontext.WithoutQuotes(value); ok && utf8.Valid(plain) {
			return appendString(b, string(plain)), true
		}
		var text string
		err := json.Unmarshal(value, &text)
		return appendString(b, text), err == nil
	case startsNumber(c):
		return appendNumber(b, string(value))
	}
	return b, false
}

// appendString appends the encoding of a string. A zero byte in it is escaped as 0x00 0xff, and the
// string ends with 0x00 0x01.
func appendString(b []byte, text string) []byte {
	b = append(slices.Grow(b, len(text)+3), kindString)
	for i := range len(text) {
		b = append(b, text[i])
		if text[i] == 0 {
			b = append(b, 0xff)
		}
	}
	return append(b, 0, 1)
}

// The second byte of an encoded number is its sign.
const (
	signNegative = 1
	signZero     = 2
	signPositive = 3
)

// appendNumber appends the exact encoding of a JSON number of any length, normalized to
// 0.digits × 10^exponent. It returns false if the exponent does not fit into 32 bits.
func appendNumber(b []byte, text string) ([]byte, bool) {
	sign := byte(signPositive)
	text, minus := strings.CutPrefix(text, "-")
	if minus {
		sign = signNegative
	}
	exponent := 0
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		var err error
		exponent, err = strconv.Atoi(text[i+1:])
		if err != nil {
			return b, false
		}
		text = text[:i]
	}
	whole, fraction, _ := strings.Cut(text, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	exponent += len(digits) - len(fraction)
	digits = strings.TrimRight(digits, "0")
	if digits == "" {
		return append(b, kindNumber, signZero), true
	}
	if exponent < math.MinInt32 || exponent > math.MaxInt32 {
		return b, false
	}
	b = append(b, kindNumber, sign)
	start := len(b)
	b = binary.BigEndian.AppendUint32(b, uint32(int32(exponent))^1<<31)
	b = append(append(b, digits...), 0)
	if minus { // a larger magnitude must sort first
		for i := range b[start:] {
			b[start+i] ^= 0xff
		}
	}
	return b, true
}

// isNumber reports whether text is a JSON number without surrounding white space.
func isNumber(text string) bool {
	if text == "" || !startsNumber(text[0]) {
		return false
	}
	endsWithSpace := text[len(text)-1] < '0'
	return !endsWithSpace && json.Valid([]byte(text))
}

func startsNumber(c byte) bool { return c == '-' || '0' <= c && c <= '9' }
