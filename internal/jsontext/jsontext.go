// Package jsontext scans JSON (RFC 8259) without decoding it. It finds where a value ends, checking
// its syntax on the way, the values at some paths, and which bytes of a string must be escaped. Only
// Unquote and Extractor allocate. All functions are safe for concurrent use.
package jsontext

var needsEscape = func() (table [256]bool) {
	for c := range ' ' {
		table[c] = true
	}
	table['"'] = true
	table['\\'] = true
	return table
}()

// NeedsEscape reports whether a byte must be escaped in a JSON string: a control character, a quote or
// a backslash. Like IsPlainWord, it runs for every byte of a value, so it is small enough to be inlined.
func NeedsEscape(c byte) bool {
	return needsEscape[c]
}

// IsPlainWord reports whether none of eight bytes needs an escape, in either byte order. It is several
// times faster than testing each byte.
func IsPlainWord(word uint64) bool {
	const (
		eachByte = 0x0101010101010101
		highBits = 0x80 * eachByte
	)
	// Subtracting n from an ASCII byte sets its high bit only if the byte is below n. The XOR turns the
	// wanted character into 0, which is below 1. Bytes that are not ASCII are masked out.
	controls := word - ' '*eachByte
	quotes := (word ^ '"'*eachByte) - eachByte
	backslashes := (word ^ '\\'*eachByte) - eachByte
	return (controls|quotes|backslashes)&^word&highBits == 0
}
