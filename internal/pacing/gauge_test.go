package pacing

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// Pressure rises within a second or two when operations slow down. It is 1 at normal latency,
// without operations, and once they are fast again.
func TestPressure(t *testing.T) {
	var p LatencyTracker
	r := rand.New(rand.NewPCG(1, 1))
	now := int64(0)
	run := func(d time.Duration, each, took time.Duration) {
		for end := now + int64(d); now < end; {
			now += int64(each)
			p.observe(now, took*4/5+time.Duration(r.Int64N(int64(took)*2/5))) // within 20 % of took
		}
	}
	between := func(what string, lo, hi float64) {
		t.Helper()
		got := p.pressure(now, false)
		assert.GreaterOrEqual(t, got, lo, what)
		assert.LessOrEqual(t, got, hi, what)
	}
	between("before anything", 1, 1)
	run(time.Minute, 10*time.Millisecond, 2*time.Millisecond)
	between("as usual", 1, 1.3)
	run(2*time.Second, 10*time.Millisecond, 10*time.Millisecond)
	between("five times slower", 3.5, 5.5)
	run(2*time.Second, 10*time.Millisecond, 2*time.Millisecond)
	between("as before", 1, 1.6)
	run(2*time.Second, 10*time.Millisecond, 500*time.Microsecond)
	between("quicker", 1, 1.3)
	run(20*time.Second, 10*time.Millisecond, 2*time.Millisecond)
	run(2*time.Second, 10*time.Millisecond, 20*time.Millisecond)
	between("slow again", 5, 20)
	now += int64(10 * time.Second)
	between("after nothing for a while", 1, 1.1)
	p.observe(now, 5*time.Second)
	now += int64(pressureWindow)
	between("one that hung, alone", 1, pressureCap)
	run(2*time.Second, 10*time.Millisecond, 2*time.Millisecond)
	run(30*time.Minute, 100*time.Millisecond, 20*time.Millisecond)
	between("what lasts for half an hour is usual", 1, 1.5)
}

// Latency changes below the timer's noise do not count as pressure.
func TestPressureOfQuickOperations(t *testing.T) {
	var p LatencyTracker
	now := int64(0)
	for range 10_000 {
		now += int64(time.Millisecond)
		p.observe(now, 10*time.Microsecond)
	}
	for range 5000 {
		now += int64(time.Millisecond)
		p.observe(now, 60*time.Microsecond)
	}
	assert.LessOrEqual(t, p.pressure(now, false), 1.5)
}

// The latency that a long ring change causes does not become the usual one.
func TestBaselineCanBeHeld(t *testing.T) {
	p := NewLatencyTracker(func() bool { return false })
	now := int64(0)
	run := func(duration, latency time.Duration) {
		for range duration / (100 * time.Millisecond) {
			now += int64(100 * time.Millisecond)
			p.observe(now, latency)
		}
	}
	run(time.Minute, 10*time.Millisecond)
	run(time.Hour, 40*time.Millisecond)
	assert.InDelta(t, 4, p.pressure(now, false), 0.1)
}
