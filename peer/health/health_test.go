package health

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestBreaker(t *testing.T) {
	now := time.Unix(0, 0)
	var b breaker
	fail := func() bool { return b.recordFailure(now, now.Add(-time.Second)) }
	for i := range failuresToOpen - 1 {
		if fail() || !b.allowsRequest(now) {
			t.Fatalf("open after %d failures", i+1)
		}
	}
	if !fail() || b.allowsRequest(now) {
		t.Fatal("not open at the threshold")
	}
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
	if b.allowsRequest(now) || !b.allowsRequest(now.Add(initialProbeDelay)) {
		t.Error("a trial that told nothing")
	}
	now = now.Add(initialProbeDelay)
	b.beginRequest(now)
	b.recordResponse(now)
	if !b.allowsRequest(now) || b.failures != 0 {
		t.Error("a reply does not end it")
	}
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
	if b.failures != failuresToOpen+1 || b.allowsRequest(now) {
		t.Errorf("the requests must count as one failed probe: %+v", b)
	}
}

func TestLatency(t *testing.T) {
	now := time.Unix(0, 0)
	var l latencyTracker
	if got := l.p95WithMargin(); got != defaultPercentile {
		t.Errorf("without samples: %v", got)
	}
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
	if got := l.p95WithMargin(); got > 2*time.Millisecond {
		t.Errorf("after a window of 1ms: p95 %v", got)
	}
	quick := l
	l.observeSlow(now, "read", 500*time.Millisecond)
	if l.cost(now, "read", 0) < 100*quick.cost(now, "read", 0) {
		t.Error("a late answer does not show")
	}
	if l.p95WithMargin() != quick.p95WithMargin() {
		t.Error("a late answer must not feed the percentile")
	}
	if quick.cost(now, "read", 3) <= quick.cost(now, "read", 0) {
		t.Error("load does not show")
	}
	later := now.Add(time.Minute)
	if l.cost(later, "read", 0) > quick.cost(now, "read", 0) {
		t.Error("a slow replica is never tried again")
	}
	if l.cost(later, "read", 1) < quick.cost(now, "read", 0) {
		t.Error("a slow replica is tried by several at once")
	}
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
	if sent < 450 || sent > 500 {
		t.Errorf("%d hedges in 10000 reads, want at most 5%%", sent)
	}
	for range 100_000 {
		b.CreditRead()
	}
	for sent = 0; b.TrySpend(); sent++ {
	}
	if sent > 10 {
		t.Errorf("%d hedges saved up", sent)
	}
}
