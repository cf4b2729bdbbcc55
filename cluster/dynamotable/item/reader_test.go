package item

import (
	"strings"
	"testing"
)

// The scan of eight bytes at a time finds every byte that needs an escape, wherever it is.
func TestPlainLengthFindsEveryEscape(t *testing.T) {
	const length = 19
	for _, filler := range []string{" ", "#", "]", "\x7f", "\x80", "\xff"} {
		for position := range length {
			for c := range 256 {
				text := []byte(strings.Repeat(filler, length))
				text[position] = byte(c)
				want := length
				if c < ' ' || c == '"' || c == '\\' {
					want = position
				}
				if got := plainLength(string(text)); got != want {
					t.Fatalf("%q: got %d, want %d", text, got, want)
				}
			}
		}
	}
}

func TestFootprintSkipsStrings(t *testing.T) {
	text := `["\"` + strings.Repeat(",{[", 1000) + `\\",1,2]`
	const values = 4
	if got, want := Footprint([]byte(text)), int64(2*len(text)+values*bytesPerValue); got != want {
		t.Errorf("got %d bytes, want %d", got, want)
	}
}
