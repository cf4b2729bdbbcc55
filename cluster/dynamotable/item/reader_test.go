package item

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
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

func TestPlainLengthFindsEscapesInBlocks(t *testing.T) {
	const length = 3*blockSize + 11
	for _, filler := range []string{" ", "\x80", "\xff"} {
		require.Equal(t, length, plainLength(strings.Repeat(filler, length)))
		for position := range length {
			for _, c := range []string{"\x00", "\x1f", `"`, `\`} {
				text := strings.Repeat(filler, position) + c + strings.Repeat(filler, length-position)
				require.Equal(t, position, plainLength(text), "%q among %q", c, filler)
			}
		}
	}
}

func BenchmarkPlainLength(b *testing.B) {
	for _, length := range []int{10, 100, 100_000} {
		b.Run(strconv.Itoa(length), func(b *testing.B) {
			text := strings.Repeat("x", length)
			for b.Loop() {
				plainLength(text)
			}
		})
	}
}

func TestFootprintSkipsStrings(t *testing.T) {
	text := `["\"` + strings.Repeat(",{[", 1000) + `\\",1,2]`
	const values = 4
	if got, want := Footprint([]byte(text)), int64(2*len(text)+values*bytesPerValue); got != want {
		t.Errorf("got %d bytes, want %d", got, want)
	}
}
