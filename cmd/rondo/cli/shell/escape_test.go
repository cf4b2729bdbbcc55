package shell

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestEscape(t *testing.T) {
	for text, want := range map[string]string{
		"é\t👩\u200d💻 \ufffd\r\n": "é\t👩\u200d💻 \ufffd\r\n",
		"\x1b[2J\a\x7f":          `\u001b[2J\u0007\u007f`,
		"shown\rhidden":          `shown\u000dhidden`,
		"\u009b\u202e\u2028":     `\u009b\u202e\u2028`,
		"\x9b":                   `\x9b`,
	} {
		assert.Equal(t, want, Escape(text))
	}
}

func TestEveryWayToATerminalEscapes(t *testing.T) {
	const text = "é\u009b\n"
	for name, write := range map[string]func(*Session){
		"Print":      func(s *Session) { require.NoError(t, s.Print(text)) },
		"PrintText":  func(s *Session) { require.NoError(t, s.PrintText(text)) },
		"Logf":       func(s *Session) { s.Logf("%s", text) },
		"Confirm":    func(s *Session) { require.NoError(t, s.Confirm(nil, text)) },
		"Draw":       func(s *Session) { require.NoError(t, s.NewLiveText(s.Stdout).Draw(text, text)) },
		"PrintAbove": func(s *Session) { s.NewLiveText(s.Stdout).PrintAbove(text) },
		"Printer": func(s *Session) {
			printer := &Printer{Session: s}
			for _, b := range []byte(text) {
				_, err := printer.Write([]byte{b})
				require.NoError(t, err)
			}
		},
	} {
		var out strings.Builder
		write(&Session{Stdin: strings.NewReader("y\n"), Stdout: &out, Stderr: &out, TerminalOverride: func(any) bool { return true }})
		assert.Contains(t, out.String(), `é\u009b`, name)
	}
}
