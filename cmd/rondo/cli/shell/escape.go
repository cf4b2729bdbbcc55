package shell

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Escape makes text harmless for a terminal. It shows control characters, and those that reorder text, as
// \u001b, which leaves the meaning of JSON unchanged, and invalid UTF-8 as \xff. Tabs and line ends remain.
func Escape(text string) string {
	var out strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		isLayout := r == '\n' || r == '\t' || strings.HasPrefix(text, "\r\n")
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&out, `\x%02x`, text[0])
		case !isLayout && unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp):
			fmt.Fprintf(&out, `\u%04x`, r)
		default:
			out.WriteString(text[:size])
		}
		text = text[size:]
	}
	return out.String()
}

// Printer is a writer that passes whole lines to Session.Print, so that Escape never sees a part of a
// character. The output must end with a newline.
type Printer struct {
	Session *Session

	partialLine string
	err         error // the first failure, for callers that ignore the result of Write
}

// Write implements io.Writer.
func (p *Printer) Write(data []byte) (int, error) {
	if p.err != nil {
		return 0, p.err
	}
	text := p.partialLine + string(data)
	end := strings.LastIndexByte(text, '\n') + 1
	p.partialLine = text[end:]
	p.err = p.Session.Print(text[:end])
	if p.err != nil {
		return 0, p.err
	}
	return len(data), nil
}
