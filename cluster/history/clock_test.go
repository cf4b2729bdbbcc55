package history

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

// When the clock is set back, some seconds occur twice. They show the activity of the second pass,
// not the sum of both.
func TestClockSetBack(t *testing.T) {
	var reading Reading
	r := New(Config{
		Name: func() string { return "n1" },
		Read: func(to *Reading, s *ClusterState) bool { *to = reading; return true },
	})
	at := time.Unix(1_800_000_000, 0)
	for i := range 1200 {
		at = at.Add(time.Second)
		if i == 600 {
			at = at.Add(-5 * time.Minute)
		}
		reading[Reads] += 10
		r.sample(at)
	}
	for _, s := range []*series{&r.seconds, &r.minutes} {
		twice := 0
		for _, p := range s.last(uint64(at.Unix()), 1000) {
			if p.Reading[Reads] > 10*s.step {
				twice++
			}
		}
		assert.LessOrEqual(t, twice, 1, "%d points of %d s count what was done twice", twice, s.step)
	}
}

// An event with a future timestamp neither stays the newest event nor absorbs later ones.
func TestFutureDatedEvents(t *testing.T) {
	l, now := new(eventLog), time.Now().Round(0)
	add := func(at time.Time, to string) {
		l.addOrCoalesce(api.Event{At: at, Kind: operatorAction, Action: "made user", Detail: to})
	}
	add(now.Add(-time.Hour), "a")
	add(now.Add(24*time.Hour), "b")
	add(now.Add(-10*time.Minute), "c")
	add(now.Add(-5*time.Minute), "d")
	got := ""
	for _, e := range l.since(time.Time{}, 10) {
		got += fmt.Sprintf("%s %v, ", e.Detail, now.Sub(e.At))
	}
	if want := "d 5m0s, b 10m0s, c 10m0s, a 1h0m0s, "; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A sum of counters shrinks when a peer is removed. That does not count as traffic.
func TestSumsThatShrink(t *testing.T) {
	before, after := Reading{Received: 5e12}, Reading{Received: 4e12}
	if done := after.deltaSince(&before); done[Received] != 0 {
		t.Errorf("received bytes: got %d, want 0", done[Received])
	}
}
