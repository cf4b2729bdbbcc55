package jsontext

import (
	"bytes"
	"encoding/binary"
	"testing"
)

func TestEveryByteAtEveryPosition(t *testing.T) {
	for c := range 256 {
		want := c < ' ' || c == '"' || c == '\\'
		if got := NeedsEscape(byte(c)); got != want {
			t.Errorf("NeedsEscape(%q) = %v, want %v", byte(c), got, want)
		}
		for _, filler := range []byte{' ', '!', '#', ']', 0x7f, 0x80, 0xff} {
			for position := range 8 {
				word := bytes.Repeat([]byte{filler}, 8)
				word[position] = byte(c)
				if got := IsPlainWord(binary.LittleEndian.Uint64(word)); got == want {
					t.Errorf("IsPlainWord(%q) = %v", word, got)
				}
			}
		}
	}
}
