package health

import (
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

const (
	failuresToOpen = 4 // consecutive failures, with no response in between

	// The delay between probes of an open breaker doubles within these bounds.
	initialProbeDelay = 100 * time.Millisecond
	maxProbeDelay     = 2 * time.Second

	// sharedProbePeriod is how long other requests may join a probe that follows an idle period.
	sharedProbePeriod = 300 * time.Millisecond
)

// breaker is a circuit breaker that stops requests to a node that does not respond at all. A slow node
// does not trip it: a timeout counts only if the node has sent no response since that request began.
// Nor does an impatient client: see latencyTracker.overdueAfter.
// While the breaker is open, it admits one probe request at a time, with exponential backoff.
//
// If there was no request when a probe was due, the node may have recovered long ago. The requests that
// arrive together with the next probe are then admitted too, because their quorums may need the node.
//
// The zero value is a closed breaker. The caller must serialize all calls.
type breaker struct {
	failures     int       // consecutive requests without a response
	lastResponse time.Time // when the last response arrived
	nextProbe    time.Time // while open: the earliest start of the next probe
	probeStart   time.Time // while open: when the probe in flight began; zero if there is none
	sharedUntil  time.Time // while probing: further requests are admitted before this time
}

func (b *breaker) isOpen() bool { return b.failures >= failuresToOpen }

func (b *breaker) isProbing() bool { return !b.probeStart.IsZero() }

// allowsRequest reports whether a request may be sent now.
func (b *breaker) allowsRequest(now time.Time) bool {
	if !b.isOpen() {
		return true
	}
	if b.isProbing() {
		return now.Before(b.sharedUntil)
	}
	return !now.Before(b.nextProbe)
}

// beginRequest records the start of a request. It must be followed by recordResponse,
// recordInconclusive, or recordFailure with this now as sent.
func (b *breaker) beginRequest(now time.Time) {
	if !b.isOpen() || b.isProbing() {
		return
	}
	b.probeStart = now
	if wasIdle := now.Sub(b.nextProbe) >= sharedProbePeriod; wasIdle {
		b.sharedUntil = now.Add(sharedProbePeriod)
	}
}

// recordResponse closes the breaker. Any response counts, even an error.
func (b *breaker) recordResponse(now time.Time) { *b = breaker{lastResponse: now} }

// recordInconclusive records a request whose outcome says nothing about the node, because a queue on
// the way was full or the request was canceled.
func (b *breaker) recordInconclusive(now time.Time) {
	if b.isProbing() {
		b.scheduleProbe(now.Add(initialProbeDelay))
	}
}

// recordFailure records a request that got no response, because the connection failed or the request
// timed out. It reports whether this has opened the breaker.
func (b *breaker) recordFailure(now, sent time.Time) (opened bool) {
	if b.lastResponse.After(sent) {
		return false // the node has responded to another request since
	}
	isProbe := b.isProbing() && !sent.Before(b.probeStart)
	if b.isOpen() && !isProbe {
		return false // the request was sent before the breaker opened
	}

	b.failures++
	if b.isOpen() {
		backoff := pacing.Backoff{Initial: initialProbeDelay, Max: maxProbeDelay}
		b.scheduleProbe(now.Add(backoff.Delay(1+b.failures-failuresToOpen, 0)))
	}
	return b.failures == failuresToOpen
}

// scheduleProbe ends the current probe, if any, and allows the next one at the given time.
func (b *breaker) scheduleProbe(at time.Time) {
	b.probeStart = time.Time{}
	b.sharedUntil = time.Time{}
	b.nextProbe = at
}
