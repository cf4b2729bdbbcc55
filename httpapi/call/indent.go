package call

// maxIndentDepth is the nesting depth beyond which JSON stays on one line. Without a limit, a deeply
// nested value would grow to thousands of times its size.
const maxIndentDepth = 12

// indenter formats valid JSON objects and arrays like json.Indent, and ends each with a newline.
// Unlike json.Indent, it takes its input in chunks, so that large responses need not be buffered.
type indenter struct {
	depth    int  // open objects and arrays
	isEmpty  bool // the innermost of them has no element yet
	inString bool
	escaped  bool // the previous byte was a backslash that began an escape sequence
}

// appendIndented appends the formatted form of the next chunk to dst.
func (in *indenter) appendIndented(dst, chunk []byte) []byte {
	for _, b := range chunk {
		if in.inString {
			in.inString = in.escaped || b != '"'
			in.escaped = !in.escaped && b == '\\'
			dst = append(dst, b)
			continue
		}

		switch b {
		case ' ', '\t', '\r', '\n':
		case ':':
			dst = append(dst, ": "...)
		case ',':
			dst = in.appendLineBreak(append(dst, b), in.depth)
		case '}', ']':
			dst = in.appendClosingBracket(dst, b)
		default:
			dst = in.appendValueByte(dst, b)
		}
	}
	return dst
}

// appendValueByte appends an opening bracket or quote, or a byte of a number or a literal.
func (in *indenter) appendValueByte(dst []byte, b byte) []byte {
	if in.isEmpty {
		dst = in.appendLineBreak(dst, in.depth)
	}
	in.inString = b == '"'
	in.isEmpty = b == '{' || b == '['
	if in.isEmpty {
		in.depth++
	}
	return append(dst, b)
}

func (in *indenter) appendClosingBracket(dst []byte, bracket byte) []byte {
	if !in.isEmpty {
		dst = in.appendLineBreak(dst, in.depth-1)
	}
	in.isEmpty = false
	in.depth--
	dst = append(dst, bracket)
	if in.depth == 0 {
		dst = append(dst, '\n')
	}
	return dst
}

func (in *indenter) appendLineBreak(dst []byte, levels int) []byte {
	if in.depth > maxIndentDepth {
		return dst
	}
	dst = append(dst, '\n')
	for range levels {
		dst = append(dst, "  "...)
	}
	return dst
}
