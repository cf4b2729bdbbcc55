package shell

import (
	"bufio"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// Escape makes text harmless for a terminal. It shows control characters, and those that reorder text, as
// \u001b, which leaves the meaning of JSON unchanged, and invalid UTF-8 as \xff. Tabs and line ends remain.
func Escape(text string) string {
	var out strings.Builder
	out.Grow(len(text))
	for text != "" {
		plain := humanize.PrintableASCIILength(text)
		out.WriteString(text[:plain])
		text = text[plain:]
		if text == "" {
			break
		}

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

// BufferedPrinter is Session.Print for many lines, which it combines into few writes.
type BufferedPrinter struct {
	out        *bufio.Writer
	isTerminal bool
}

// NewBufferedPrinter returns a printer for standard output. The caller must call Flush.
func (s *Session) NewBufferedPrinter() BufferedPrinter {
	const pipeCapacity = 64 << 10
	out := s.Stdout
	isTerminal := s.IsInteractive()
	if isTerminal {
		out = &Printer{Session: s}
	}
	return BufferedPrinter{out: bufio.NewWriterSize(out, pipeCapacity), isTerminal: isTerminal}
}

// Print prints texts with nothing between them. Flush reports if that fails.
func (p BufferedPrinter) Print(texts ...string) {
	for _, text := range texts {
		_, _ = p.out.WriteString(text)
	}
}

// PrintValue prints what Session.FormatValue returns, without copying a large value.
func (p BufferedPrinter) PrintValue(value api.Value) {
	_, _ = p.out.Write(formatValue(value, p.isTerminal))
}

// Flush writes the remaining lines, and returns the first error of any write.
func (p BufferedPrinter) Flush() error {
	if err := p.out.Flush(); err != nil {
		return fmt.Errorf("write output: %w", err)
	}
	return nil
}
