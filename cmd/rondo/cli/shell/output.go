package shell

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// outputFlag implements pflag.Value for --output.
type outputFlag struct {
	session *Session
	formats []string // each is a name, optionally followed by a space and a description
}

// AddOutputFlag adds --output (-o) with the formats that the command supports. A format may be
// followed by a description, as in "raw (the value)".
func (s *Session) AddOutputFlag(flags *pflag.FlagSet, formats ...string) {
	flags.VarP(outputFlag{session: s, formats: formats}, "output", "o", "output `FORMAT`: "+strings.Join(formats, ", "))
}

func (o outputFlag) String() string { return o.session.Output }
func (o outputFlag) Type() string   { return "string" }

// Set stores the format in the session, if the command supports it.
func (o outputFlag) Set(text string) error {
	var names []string
	for _, format := range o.formats {
		name, _, _ := strings.Cut(format, " ")
		names = append(names, name)
	}
	if !slices.Contains(names, text) {
		return errors.New("use " + strings.Join(names, ", "))
	}
	o.session.Output = text
	o.session.JSON = text == "json"
	return nil
}

// PrintResult prints the result of a command: text by default, or document with -o json. A document
// that is a response of a node is printed exactly as the node sent it.
func (s *Session) PrintResult(document any, text string) error {
	if !s.JSON {
		return s.PrintText(text)
	}
	if response, ok := document.(api.Response); ok {
		return s.Print(WithNewline(response.Meta().Raw))
	}
	b, err := json.Marshal(document)
	if err != nil {
		return fmt.Errorf("encode output: %w", err)
	}
	return s.Print(WithNewline(b))
}

// AlignAndWrap aligns tab-separated cells in columns, and wraps all other lines to the given width. A
// width of 0 disables wrapping. The result is for people, so it has been through Escape.
func AlignAndWrap(text string, width int) string {
	var out strings.Builder
	columns := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	for line := range strings.Lines(Escape(text)) {
		if !strings.Contains(line, "\t") {
			line = Wrap(line, width)
		}
		_, _ = io.WriteString(columns, line) // a strings.Builder never fails
	}
	_ = columns.Flush()
	return out.String()
}

// Wrap breaks lines between words so that they have at most width characters. It never splits a
// word, and leaves preformatted lines alone, which it recognizes by two consecutive spaces. A width
// of 0 disables wrapping.
func Wrap(text string, width int) string {
	if width <= 0 {
		return text
	}
	var out strings.Builder
	for line := range strings.Lines(text) {
		isPreformatted := strings.Contains(line, "  ")
		if isPreformatted || utf8.RuneCountInString(line) <= width {
			out.WriteString(line)
			continue
		}
		out.WriteString(wrapLine(line, width))
	}
	return out.String()
}

// wrapLine implements Wrap for a single line.
func wrapLine(line string, width int) string {
	const glue = "\x00" // stands in for the space in "99 %", which must not become a line break
	var out strings.Builder
	column := 0
	for i, word := range strings.Fields(strings.ReplaceAll(line, " %", glue+"%")) {
		length := utf8.RuneCountInString(word)
		switch {
		case i == 0:
		case column+1+length > width:
			out.WriteByte('\n')
			column = 0
		default:
			out.WriteByte(' ')
			column++
		}
		out.WriteString(strings.ReplaceAll(word, glue, " "))
		column += length
	}
	if strings.HasSuffix(line, "\n") {
		out.WriteByte('\n')
	}
	return out.String()
}

// Formatting functions of package humanize, re-exported so that commands need only this package.
var (
	Quote     = humanize.Quote
	QuoteWord = humanize.ShellQuote
	Bytes     = humanize.Bytes
	Duration  = humanize.Duration
	Seconds   = humanize.Seconds
	Ago       = humanize.Ago
	Percent   = humanize.Percent
	AndList   = humanize.AndList
)

// Command returns a command line to suggest, with args quoted for a shell; see humanize.Arguments.
func Command(name, flags string, args ...string) string {
	return name + " " + humanize.Arguments(flags, args...)
}

// FormatCount formats a number with thousands separators.
func FormatCount[N int | int64 | uint64](n N) string { return humanize.Count(n) }

// Plural returns a number with its noun: "1 node", "2 nodes".
func Plural[N int | int64 | uint64](n N, noun string) string { return humanize.Plural(n, noun) }

// FormatValue returns a value as one printable line: a preview for a terminal, and otherwise all of it,
// as a quoted Go string if necessary.
func (s *Session) FormatValue(value api.Value) string {
	return string(formatValue(value, s.IsInteractive()))
}

// formatValue implements FormatValue. The result may be value.Data itself.
func formatValue(value api.Value, isTerminal bool) []byte {
	switch {
	case isTerminal:
		return []byte(PreviewValue(value))
	case len(value.Data) > 0 && humanize.IsPrintable(value.Data):
		return value.Data
	}
	return strconv.AppendQuote(nil, string(value.Data))
}

// PreviewValue returns the beginning of a value as one printable line, or its size if it is binary.
func PreviewValue(value api.Value) string {
	const maxRunes = 60
	if !utf8.Valid(value.Data) {
		return fmt.Sprintf("<%d bytes>", len(value.Data))
	}

	// Decode only enough to know whether there are more than maxRunes. The cut may split a rune.
	head := value.Data[:min(len(value.Data), utf8.UTFMax*(maxRunes+1))]
	runes := []rune(strings.ToValidUTF8(string(head), ""))
	if len(runes) > maxRunes {
		return sanitizeCell(string(runes[:maxRunes])) + "…"
	}
	return sanitizeCell(string(runes))
}

// FormatQueueAge formats the age of the oldest item in a queue. 0 means that the queue is empty.
func FormatQueueAge(seconds float64) string {
	if seconds == 0 {
		return "-"
	}
	return Seconds(seconds)
}

// WithNewline returns data as a string, and appends a newline unless it ends with one.
func WithNewline(data []byte) string {
	if bytes.HasSuffix(data, []byte("\n")) {
		return string(data)
	}
	return string(data) + "\n"
}
