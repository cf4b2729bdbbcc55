package pacing

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBackoffDoublesUpToMaxAndResets(t *testing.T) {
	backoff := Backoff{Initial: time.Second, Max: 5 * time.Second}
	var got []time.Duration
	for range 5 {
		got = append(got, backoff.Next()/time.Second)
	}
	backoff.Reset()
	got = append(got, backoff.Next()/time.Second)
	if want := []time.Duration{1, 2, 4, 5, 5, 1}; !slices.Equal(got, want) {
		t.Errorf("got delays of %d seconds, want %d", got, want)
	}
}

func TestBackoffDelay(t *testing.T) {
	backoff := Backoff{Initial: time.Second, Max: time.Minute}
	tests := []struct {
		name     string
		failures int
		atLeast  time.Duration
		want     time.Duration
	}{
		{"does not overflow", 1000, 0, time.Minute},
		{"the server asks for more", 1, 10 * time.Second, 10 * time.Second},
		{"the server asks for more than Max", 1, time.Hour, time.Minute},
	}
	for _, test := range tests {
		if got := backoff.Delay(test.failures, test.atLeast); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}

func TestBackoffJitter(t *testing.T) {
	backoff := Backoff{Initial: time.Second, Max: time.Second, Jitter: true}
	seen := map[time.Duration]bool{}
	for range 100 {
		delay := backoff.Next()
		require.GreaterOrEqual(t, delay, 500*time.Millisecond)
		require.Less(t, delay, 1500*time.Millisecond)
		seen[delay] = true
	}
	if len(seen) < 2 {
		t.Errorf("distinct delays: got %d, want at least 2", len(seen))
	}
}
