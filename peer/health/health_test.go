package health

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestBreaker(t *testing.T) {
	now := time.Unix(0, 0)
	var b breaker
	fail := func() bool { return b.recordFailure(now, now.Add(-time.Second)) }
	for i := range failuresToOpen - 1 {
		require.False(t, fail(), "failure %d must not open the breaker", i+1)
		require.True(t, b.allowsRequest(now), "requests must be allowed after %d failures", i+1)
	}
	require.True(t, fail(), "the breaker must open at the threshold")
	require.False(t, b.allowsRequest(now), "an open breaker must refuse requests")
	for range 2 {
		if fail() {
			t.Error("a straggler opens it again")
		}
	}
	wait := initialProbeDelay
	for range 10 { // failed probes: the delay doubles up to its limit
		if b.allowsRequest(now.Add(wait - 1)) {
			t.Fatalf("ready before %v", wait)
		}
		now = now.Add(wait)
		if !b.allowsRequest(now) {
			t.Fatalf("no trial after %v", wait)
		}
		b.beginRequest(now)
		if b.allowsRequest(now) {
			t.Fatal("two trials at once")
		}
		sent := now
		b.recordFailure(now, sent.Add(-time.Minute))
		if b.probeStart.IsZero() {
			t.Fatal("a straggler ended the trial")
		}
		now = now.Add(time.Millisecond)
		b.recordFailure(now, sent)
		wait = min(2*wait, maxProbeDelay)
	}
	now = now.Add(wait)
	b.beginRequest(now)
	b.recordInconclusive(now) // the probe hit a full queue: another one follows soon
	assert.False(t, b.allowsRequest(now), "an inconclusive probe must leave the breaker open")
	assert.True(t, b.allowsRequest(now.Add(initialProbeDelay)), "the next probe must follow after the initial delay")
	now = now.Add(initialProbeDelay)
	b.beginRequest(now)
	b.recordResponse(now)
	assert.True(t, b.allowsRequest(now), "a response must close the breaker")
	assert.Zero(t, b.failures)
	// A slow node does not trip the breaker: timeouts of requests sent before the last response do
	// not count.
	for range 100 {
		b.recordResponse(now)
		if b.recordFailure(now, now.Add(-time.Second)) {
			t.Fatal("silent though the node answers")
		}
	}
}

func TestProbeAfterIdlePeriodIsShared(t *testing.T) {
	now := time.Unix(0, 0)
	var b breaker
	for range failuresToOpen {
		b.recordFailure(now, now)
	}

	now = now.Add(time.Minute)
	probeStart := now
	for range 3 {
		if !b.allowsRequest(now) {
			t.Fatalf("a request is refused %v after the start of the probe", now.Sub(probeStart))
		}
		b.beginRequest(now)
		now = now.Add(sharedProbePeriod / 3)
	}
	if b.allowsRequest(now) {
		t.Error("requests are admitted although the probe is overdue")
	}

	for range 3 {
		b.recordFailure(now, probeStart)
	}
	assert.Equal(t, failuresToOpen+1, b.failures, "the requests must count as one failed probe")
	assert.False(t, b.allowsRequest(now), "the breaker must stay open")
}

func TestOnlyOverdueResponsesOpenTheBreaker(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		name     string
		class    string
		usual    time.Duration // the latency of an earlier request; 0 if there was none
		outcome  string
		waited   time.Duration
		wantOpen bool
	}{
		{"read within the margin", "read", ms, Timeout, 10 * ms, false},
		{"overdue read", "read", ms, Timeout, 30 * ms, true},
		{"read from a distant node", "read", 160 * ms, Timeout, 200 * ms, false},
		{"overdue read from a distant node", "read", 160 * ms, Timeout, 400 * ms, true},
		{"a second is always enough", "read", 3 * time.Second, Timeout, time.Second, true},
		{"first read", "read", 0, Timeout, 500 * ms, false},
		{"forwarded write", "coordinate", ms, Timeout, 500 * ms, false},
		{"overdue forwarded write", "coordinate", ms, Timeout, time.Second, true},
		{"no connection", "coordinate", ms, Unreachable, 0, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			var node Node
			now := time.Unix(0, 0)
			send := func(outcome string, took time.Duration) {
				sent := now
				require.NoError(t, node.BeginRequest(sent))
				now = now.Add(took)
				node.EndRequest(now, sent, test.class, outcome)
			}
			if test.usual > 0 {
				send(OK, test.usual)
			}
			for range failuresToOpen {
				send(test.outcome, test.waited)
			}
			assert.Equal(t, test.wantOpen, !node.AllowsRequest(now), "whether the breaker is open")
		})
	}
}

func TestLatency(t *testing.T) {
	now := time.Unix(0, 0)
	var l latencyTracker
	assert.Equal(t, defaultPercentile, l.p95WithMargin(), "without samples")
	for i := range 1000 {
		took := time.Millisecond
		if i%10 == 0 {
			took = 40 * time.Millisecond
		}
		l.observe(now, "read", took)
	}
	got := l.p95WithMargin()
	assert.GreaterOrEqual(t, got, 40*time.Millisecond, "one in ten takes 40ms")
	assert.LessOrEqual(t, got, 46*time.Millisecond, "one in ten takes 40ms")
	for range sampleWindow {
		l.observe(now, "read", time.Millisecond)
	}
	assert.LessOrEqual(t, l.p95WithMargin(), 2*time.Millisecond, "after a window of 1ms")
	quick := l
	l.observeSlow(now, "read", 500*time.Millisecond)
	assert.GreaterOrEqual(t, l.cost(now, "read", 0), 100*quick.cost(now, "read", 0), "a late answer does not show")
	assert.Equal(t, quick.p95WithMargin(), l.p95WithMargin(), "a late answer must not feed the percentile")
	assert.Greater(t, quick.cost(now, "read", 3), quick.cost(now, "read", 0), "load does not show")
	later := now.Add(time.Minute)
	assert.LessOrEqual(t, l.cost(later, "read", 0), quick.cost(now, "read", 0), "a slow replica is never tried again")
	assert.GreaterOrEqual(t, l.cost(later, "read", 1), quick.cost(now, "read", 0), "a slow replica is tried by several at once")
}

func TestHedgeBudget(t *testing.T) {
	var b HedgeBudget
	if b.TrySpend() {
		t.Error("spent what was not earned")
	}
	sent := 0
	for range 10_000 {
		b.CreditRead()
		if b.TrySpend() {
			sent++
		}
	}
	assert.GreaterOrEqual(t, sent, 450, "hedges in 10000 reads")
	assert.LessOrEqual(t, sent, 500, "hedges in 10000 reads")
	for range 100_000 {
		b.CreditRead()
	}
	for sent = 0; b.TrySpend(); sent++ {
	}
	assert.LessOrEqual(t, sent, 10, "hedges saved up")
}
