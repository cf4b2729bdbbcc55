package api

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestParseDuration(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0":         0,
		"0d":        0,
		"250ms":     250 * time.Millisecond,
		"7d":        7 * day,
		"0.7d":      7 * day / 10,
		"3650d":     3650 * day,
		"-1d12h":    -36 * time.Hour,
		"1w1.5d30m": 8*day + 12*time.Hour + 30*time.Minute,
	} {
		got, err := ParseDuration(text)
		assert.NoError(t, err, "%q", text)
		if got != want {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}

	for _, text := range []string{"", "60", "d", ".d", "1.2.3d", "1e3d", "7 d", "7D", "7days", "1dd", "1d1", "106752d"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q: got %v, want an error", text, got)
		}
	}
}
