package quorum

import (
	"context"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
)

// After a pause that has stopped all clocks of this machine, the replies to a write are the first sign that its
// version has the wrong time. That version has already replaced the previous one, so refusing the write would
// leave the key with a value that expires early. It is corrected instead, before the client gets a response.

// hasClockJumped reports whether the cluster time has turned out to be behind since the write began. It must
// follow replies of other nodes.
func (w *write) hasClockJumped(ctx context.Context) bool {
	w.c.config.Clocks.Await(ctx)
	if w.c.config.Clocks.Jumps() == w.clockJumps {
		return false
	}
	w.version.Doubt = w.c.doubt(w.target.need.Owners.Need)
	return true
}

// rewriteIfClockJumped replaces the new version of a siblings or last-write-wins bucket, if it needs the right
// time. ack is the result of the first round. It returns that of the last one.
func (w *write) rewriteIfClockJumped(ctx context.Context, ack roundResult) (roundResult, *request.Error) {
	if !w.version.DependsOnClock() || !w.hasClockJumped(ctx) {
		return ack, nil
	}
	if !w.target.selfIsCountedOwner() && w.role != roleFallback {
		return ack, wrongTimeError(&request.Error{Code: api.CodeQuorumUnavailable, Detail: "the ring has changed"})
	}
	ack, e := w.updateAndReplicate(ctx, new(fanOut), w.version.Rewrite)
	return ack, wrongTimeError(e)
}

// extendIfClockJumped gives a register that the write has changed its whole TTL, and updates result. A leader
// commits an expiry before it reveals it, so nobody has seen the value expire if this succeeds.
func (p *proposer) extendIfClockJumped(ctx context.Context, result *WriteResult) *request.Error {
	isLock := p.options.register.locksKey()
	hasNewTTL := result.Expiry != 0 && result.Expiry == p.version.ExpiryByTTL
	if !isLock && !hasNewTTL || !p.hasClockJumped(ctx) {
		return nil
	}
	if isLock { // TTLs would count from the time in the lock, so its transaction must make another attempt
		return &request.Error{Code: api.CodeContention, Outcome: api.Unknown, Detail: "the leader of a key has corrected its time while locking it"}
	}

	p.version.Extends = result.Context.Time
	p.proposals.Sent = nil
	p.options.StartBy = time.Time{}
	extended, e := p.run(ctx)
	if e != nil {
		return wrongTimeError(e)
	}
	result.Expiry = extended.Expiry
	for i := range result.Object.Siblings {
		result.Object.Siblings[i].Expiry = extended.Expiry
	}
	return nil
}

// wrongTimeError marks the error of a correction. e may be nil.
func wrongTimeError(e *request.Error) *request.Error {
	if e != nil {
		e.Outcome = api.Unknown
		e.Retry = request.NoRetry
		e.Detail = "the write was applied while this node's time may have been behind, so its value may expire early or be lost; repeat it: " + e.Detail
	}
	return e
}
