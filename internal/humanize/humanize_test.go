package humanize

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestPrintableASCIILengthStopsAtEveryOtherByte(t *testing.T) {
	for _, filler := range []string{" ", "~"} {
		for position := range 19 {
			for b := range 256 {
				text := strings.Repeat(filler, position) + string([]byte{byte(b)}) + strings.Repeat(filler, 18-position)
				want := position
				if ' ' <= b && b <= '~' {
					want = len(text)
				}
				assert.Equal(t, want, PrintableASCIILength(text), "%q", text)
			}
		}
	}
}

func TestIsPrintable(t *testing.T) {
	for text, want := range map[string]bool{
		"": true, "tea and jam": true, "thé à Genève": true, "\ufffd": true,
		"thé\n": false, "thé \xff": false, "th\xc3": false, "a\u202eb": false, "12345678\x7f": false,
	} {
		assert.Equal(t, want, IsPrintable(text), "%q", text)
	}
}
