package item

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/jsontext"
)

const (
	// maxValues limits the attribute values that one Reader decodes. Each adds at least a byte to
	// the size of its item, so no valid item has more.
	maxValues = MaxSize

	// bytesPerValue bounds the memory for one decoded value, including the spare capacity of its slice
	// and the canonical form of a number.
	bytesPerValue = 320

	// fewValues is the number of values up to which it does not matter if they are overestimated.
	fewValues = 64
)

// Footprint returns an upper estimate, in bytes, of the memory for decoding JSON text into values.
func Footprint(text []byte) int64 {
	values := estimateValues(text)
	if values > fewValues {
		values = estimateValuesOutsideStrings(text)
	}
	return int64(2*len(text) + bytesPerValue*min(values, maxValues))
}

// estimateValues returns an upper bound of the values in JSON text. It is fast, but also counts the
// punctuation in strings.
func estimateValues(text []byte) int {
	return 1 + bytes.Count(text, []byte(",")) + bytes.Count(text, []byte("{")) + bytes.Count(text, []byte("["))
}

// estimateValuesOutsideStrings is slower than estimateValues, and skips strings.
func estimateValuesOutsideStrings(text []byte) int {
	values := 1
	inString := false
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			inString = !inString
		case ',', '{', '[':
			if !inString {
				values++
			}
		}
	}
	return values
}

// Reader reads JSON text in one pass. The strings that it returns share the memory of that text.
//
// After the first error, all methods return zero values, so callers need to check only Finish.
type Reader struct {
	text     string
	position int
	err      error

	atFirst bool // nothing has been read of the object or array that was just begun
	values  int  // attribute values decoded
}

// NewReader returns a reader at the start of text.
func NewReader(text string) Reader {
	r := Reader{text: text}
	if !utf8.ValidString(text) {
		r.malformed("text in UTF-8")
	}
	return r
}

// Fail records an error, unless it is nil or there is an earlier one.
func (r *Reader) Fail(err error) {
	if r.err == nil && err != nil {
		r.err = err
		r.position = len(r.text)
	}
}

func (r *Reader) malformed(expected string) {
	if r.err == nil {
		r.Fail(&Error{Message: fmt.Sprintf("invalid JSON at byte %d: expected %s", r.position, expected), Malformed: true})
	}
}

// Finish returns the first error, or an error if there is more text.
func (r *Reader) Finish() error {
	r.peek()
	if r.position < len(r.text) {
		r.malformed("the end")
	}
	return r.err
}

// peek skips white space, and returns the next byte, or 0 at the end.
func (r *Reader) peek() byte {
	for ; r.position < len(r.text); r.position++ {
		c := r.text[r.position]
		if c > ' ' || c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return c
		}
	}
	return 0
}

func (r *Reader) expect(c byte, description string) {
	if r.peek() != c {
		r.malformed(description)
		return
	}
	r.position++
}

// skipWord consumes a literal if it is next.
func (r *Reader) skipWord(word string) bool {
	if r.peek() != word[0] || !strings.HasPrefix(r.text[r.position:], word) {
		return false
	}
	r.position += len(word)
	return true
}

// BeginObject consumes the start of an object. While MoreFields returns true, the caller must then
// call Name and read one value.
func (r *Reader) BeginObject() {
	r.expect('{', "an object")
	r.atFirst = true
}

// MoreFields reports whether the current object has another field, and otherwise consumes its end.
func (r *Reader) MoreFields() bool { return r.more('}') }

// BeginArray consumes the start of an array. While MoreElements returns true, the caller must then
// read one value.
func (r *Reader) BeginArray() {
	r.expect('[', "an array")
	r.atFirst = true
}

// MoreElements reports whether the current array has another element, and otherwise consumes its end.
func (r *Reader) MoreElements() bool { return r.more(']') }

func (r *Reader) more(closing byte) bool {
	atFirst := r.atFirst
	r.atFirst = false
	if r.peek() == closing {
		r.position++
		return false
	}
	if !atFirst {
		r.expect(',', "a comma or a closing bracket")
	}
	return r.err == nil
}

// Name reads the name of a field.
func (r *Reader) Name() string {
	name := r.Text()
	r.expect(':', "a colon")
	return name
}

// SkipNull consumes a null if it is next, and reports whether it was.
func (r *Reader) SkipNull() bool { return r.skipWord("null") }

// Bool reads true or false.
func (r *Reader) Bool() bool {
	if r.skipWord("true") {
		return true
	}
	if !r.skipWord("false") {
		r.malformed("true or false")
	}
	return false
}

// Int reads an integer that fits into 32 bits.
func (r *Reader) Int() int {
	n, err := strconv.ParseInt(r.numberText(), 10, 32)
	if err != nil {
		r.malformed("an integer of 32 bits")
		return 0
	}
	return int(n)
}

// numberText reads the characters that can be part of a number.
func (r *Reader) numberText() string {
	r.peek()
	start := r.position
	for ; r.position < len(r.text); r.position++ {
		c := r.text[r.position]
		isDigit := '0' <= c && c <= '9'
		if !isDigit && c != '-' && c != '+' && c != '.' && c != 'e' && c != 'E' {
			break
		}
	}
	return r.text[start:r.position]
}

// plainLength returns the length of the longest prefix of s that needs no escapes.
func plainLength(s string) int {
	length := 0
	for len(s)-length >= 8 && jsontext.IsPlainWord(binary.LittleEndian.Uint64([]byte(s[length:length+8]))) {
		length += 8
		for length%blockSize == 0 && len(s)-length >= blockSize && isPlainBlock(s[length:length+blockSize]) {
			length += blockSize
		}
	}
	for length < len(s) && !jsontext.NeedsEscape(s[length]) {
		length++
	}
	return length
}

// blockSize is how many bytes plainLength tests at once, after it has found that many without an escape.
const blockSize = 512

// isPlainBlock reports whether none of blockSize bytes needs an escape. It is faster than testing each word,
// because IndexByte uses vector instructions.
func isPlainBlock(block string) bool {
	const eachByte = 0x0101010101010101
	controlsAt := func(i int) uint64 {
		word := binary.LittleEndian.Uint64([]byte(block[i : i+8]))
		return (word - ' '*eachByte) &^ word // has a high bit only if a byte is below ' '
	}
	block = block[:blockSize]
	var controls uint64
	for i := 0; i <= blockSize-32; i += 32 {
		controls |= controlsAt(i) | controlsAt(i+8) | controlsAt(i+16) | controlsAt(i+24)
	}
	return controls&(0x80*eachByte) == 0 && strings.IndexByte(block, '"') < 0 && strings.IndexByte(block, '\\') < 0
}

// Text reads a string.
func (r *Reader) Text() string {
	r.expect('"', "a string")
	var unescaped []byte
	for r.err == nil {
		rest := r.text[r.position:]
		plain := rest[:plainLength(rest)]
		r.position += len(plain)
		if len(plain) == len(rest) || rest[len(plain)] < ' ' {
			r.malformed("the end of the string")
			break
		}

		r.position++
		if rest[len(plain)] == '\\' {
			unescaped = append(unescaped, plain...)
			unescaped = utf8.AppendRune(unescaped, r.escapedRune())
			continue
		}
		if unescaped == nil {
			return plain
		}
		return string(unescaped) + plain
	}
	return ""
}

// escapedRune reads what follows a backslash.
func (r *Reader) escapedRune() rune {
	const (
		letters  = `"\/bfnrt`
		meanings = "\"\\/\b\f\n\r\t"
	)
	if r.position < len(r.text) {
		if i := strings.IndexByte(letters, r.text[r.position]); i >= 0 {
			r.position++
			return rune(meanings[i])
		}
	}

	first := r.codeUnit("u")
	if !utf16.IsSurrogate(first) {
		return first
	}
	combined := utf16.DecodeRune(first, r.codeUnit(`\u`))
	if combined == utf8.RuneError {
		r.malformed("a surrogate pair")
	}
	return combined
}

// codeUnit reads a prefix and four hexadecimal digits.
func (r *Reader) codeUnit(prefix string) rune {
	digits, hasPrefix := strings.CutPrefix(r.text[r.position:], prefix)
	unit, err := strconv.ParseUint(digits[:min(4, len(digits))], 16, 16)
	if !hasPrefix || len(digits) < 4 || err != nil {
		r.malformed("an escape sequence")
		return 0
	}
	r.position += len(prefix) + 4
	return rune(unit)
}

// RawObject returns the text of the next object without decoding it. It checks only that brackets are
// balanced, so the text must be read by another Reader.
func (r *Reader) RawObject() string {
	r.peek()
	start := r.position
	r.expect('{', "an object")
	for depth := 1; depth > 0 && r.err == nil; {
		switch r.peek() {
		case 0:
			r.malformed("the end of the object")
		case '"':
			r.Text()
		case '{':
			depth++
			r.position++
		case '}':
			depth--
			r.position++
		default:
			r.position++
		}
	}
	return r.text[start:r.position]
}

// Offset returns the position in the text, in bytes.
func (r *Reader) Offset() int { return r.position }

// TextSince returns the text that was read since an Offset.
func (r *Reader) TextSince(offset int) string { return r.text[offset:r.position] }

// admitValue counts an attribute value at a depth, and reports whether it is within the limits.
func (r *Reader) admitValue(depth int) bool {
	r.values++
	if r.values > maxValues {
		r.Fail(Errorf(MessageTooLarge))
	}
	if depth > MaxDepth {
		r.Fail(errTooDeep)
	}
	return r.err == nil
}

// AppendString appends s, which must be valid UTF-8, as a JSON string.
func AppendString(dst []byte, s string) []byte {
	plain := plainLength(s) // faster than AppendEscaped, and usually all of s
	dst = append(append(dst, '"'), s[:plain]...)
	return append(api.AppendEscaped(dst, s[plain:]), '"')
}
