package shell

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

func TestWrap(t *testing.T) {
	for _, c := range []struct {
		text  string
		width int
		want  string
	}{
		{"one two three\n", 0, "one two three\n"},
		{"one two three\n", 13, "one two three\n"},
		{"one two three\n", 9, "one two\nthree\n"},
		{"one two three", 3, "one\ntwo\nthree"},
		{"déjà vu là\nx", 7, "déjà vu\nlà\nx"},
		{"  rondo list\n\nn1 is dead\n", 8, "  rondo list\n\nn1 is\ndead\n"},
		{"it is 44 % done\n", 9, "it is\n44 % done\n"},
		{"incomprehensible word\n", 5, "incomprehensible\nword\n"},
	} {
		if got := Wrap(c.text, c.width); got != c.want {
			t.Errorf("%q at %d: got %q, want %q", c.text, c.width, got, c.want)
		}
	}
}

// Cells are aligned in columns, and only prose is wrapped.
func TestLayout(t *testing.T) {
	table := NewTable("KEY", "N", "VALUE")
	table.AddRow("k", 1, "déjà vu, and more than that")
	table.AddRow("alice", 2, "")
	table.AddRow("bob", 0, "not connected\nread tcp:\ti/o\x1b[2J")
	const rows = "KEY    N  VALUE\nk      1  déjà vu, and more than that\nalice  2  -\n" +
		"bob    0  not connected read tcp: i/o·[2J\n"
	for width, want := range map[int]string{0: "It is so.\n" + rows, 5: "It is\nso.\n" + rows} {
		assert.Equal(t, want, AlignAndWrap("It is so.\n"+table.String(), width), "at %d", width)
	}
}

func TestShow(t *testing.T) {
	tests := []struct{ got, want string }{
		{Bytes(0), "0 B"},
		{Bytes(1023), "1023 B"},
		{Bytes(1024), "1.0 KiB"},
		{Bytes(1 << 20), "1.0 MiB"},
		{Bytes(1<<20 - 1), "1.0 MiB"},
		{Bytes(3 << 40), "3.0 TiB"},
		{FormatCount(0), "0"},
		{FormatCount(999), "999"},
		{FormatCount(1000), "1,000"},
		{FormatCount(1234567), "1,234,567"},
		{FormatCount(-1000), "-1,000"},
		{Duration(812e3), "812µs"},
		{Duration(1240e3), "1.24ms"},
		{Duration(3.2e9), "3.2s"},
		{Duration(0), "0s"},
		{Duration(12.44e9), "12.4s"},
		{Duration(200.4e9), "3m20s"},
		{Seconds(2.5 * 86400), "2.5d"},
		{Quote("a/b"), "a/b"},
		{Quote(""), `""`},
		{Quote("a\n"), `"a\n"`},
		{Quote("\xff"), `"\xff"`},
		{Quote(" a"), `" a"`},
		{PreviewValue(api.Value{Data: []byte("a\n\tb\x01")}), "a  b·"},
		{PreviewValue(api.Value{Data: []byte{0xff}}), "<1 bytes>"},
		{PreviewValue(api.Value{Data: []byte(strings.Repeat("é", 61))}), strings.Repeat("é", 60) + "…"},
	}
	for _, test := range tests {
		if test.got != test.want {
			t.Errorf("got %q, want %q", test.got, test.want)
		}
	}
}
