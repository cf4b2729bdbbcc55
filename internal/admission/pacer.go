package admission

import (
	"context"
	"maps"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

const (
	// burst is how far a flow may be ahead of its rate, so that small writes do not need a timer each.
	burst = 10 * time.Millisecond

	// recheckInterval is the longest wait before the rate is read again.
	recheckInterval = 50 * time.Millisecond

	// maxWaiters limits the waiting writes of one flow, so that it leaves most of a node's requests to others.
	maxWaiters = 256

	// maxTotalWaiters is the number of waiting writes from which each flow may have only guaranteedWaiters.
	maxTotalWaiters   = 2 * maxWaiters
	guaranteedWaiters = 8

	// idleLifetime is how long an unused flow is remembered at least.
	idleLifetime = 30 * time.Second
)

// Flow identifies writes that share a rate, and wait in order of arrival.
type Flow struct {
	User   string
	Bucket string

	// Class separates writers with the same user and bucket: see SizeClass. For background work, it is
	// the priority.
	Class int
}

// SizeClass returns 0 for a request below 2 KiB, and one more for each factor of eight.
func SizeClass(bytes int) int { return (bits.Len(uint(bytes>>11)) + 2) / 3 }

// Pacer holds flows to their rates. A write never waits for its own bytes, only for those of the earlier
// writes in its flow. So a flow that stays below its rate does not wait, even with large values.
//
// The zero value is ready to use. It is safe for concurrent use.
type Pacer struct {
	mu      sync.Mutex // guards the fields of this block, and the states in flows
	flows   map[Flow]*flowState
	sweptAt time.Time
	waiters int // of all flows

	waited atomic.Int64 // see Waited
}

type flowState struct {
	head    chan struct{} // held by the first waiter
	waiters int
	owed    float64   // bytes that the rate has not covered yet
	paidAt  time.Time // when owed was last reduced
}

// Wait returns nil once a write may start, and charges its bytes to the flow. rate returns the current bytes
// per second, which may be 0 or Unlimited. If ctx ends first, or too many writes of the flow are waiting,
// Wait returns ErrBehind and charges nothing.
func (p *Pacer) Wait(ctx context.Context, flow Flow, bytes int, rate func() float64) error {
	if rate() == Unlimited {
		return nil
	}
	state := p.join(flow)
	if state == nil {
		return ErrBehind
	}
	defer p.leave(state, time.Now())

	select {
	case state.head <- struct{}{}:
		defer func() { <-state.head }()
	case <-ctx.Done():
		return ErrBehind
	}
	for {
		delay := p.tryCharge(state, bytes, rate())
		if delay == 0 {
			return nil
		}
		if pacing.Sleep(ctx, delay) != nil {
			return ErrBehind
		}
	}
}

// Charge adds bytes that became known only after Wait. The next writes of the flow wait for them.
func (p *Pacer) Charge(flow Flow, bytes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stateOf(flow).owed += float64(bytes)
}

// Waited returns the total time of the waits that have ended.
func (p *Pacer) Waited() time.Duration { return time.Duration(p.waited.Load()) }

// join adds a waiter to a flow, or returns nil if there are too many.
func (p *Pacer) join(flow Flow) *flowState {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.stateOf(flow)
	if state.waiters == maxWaiters || state.waiters >= guaranteedWaiters && p.waiters >= maxTotalWaiters {
		return nil
	}
	state.waiters++
	p.waiters++
	return state
}

func (p *Pacer) leave(state *flowState, joinedAt time.Time) {
	p.waited.Add(int64(time.Since(joinedAt)))
	p.mu.Lock()
	defer p.mu.Unlock()
	state.waiters--
	p.waiters--
}

// stateOf finds or creates the state of a flow. The caller holds mu.
func (p *Pacer) stateOf(flow Flow) *flowState {
	if state := p.flows[flow]; state != nil {
		return state
	}
	if p.flows == nil {
		p.flows = map[Flow]*flowState{}
	}
	if time.Since(p.sweptAt) > idleLifetime {
		p.sweptAt = time.Now()
		maps.DeleteFunc(p.flows, func(_ Flow, state *flowState) bool {
			return state.waiters == 0 && time.Since(state.paidAt) > idleLifetime
		})
	}
	state := &flowState{head: make(chan struct{}, 1), paidAt: time.Now()}
	p.flows[flow] = state
	return state
}

// tryCharge charges a write and returns 0, or returns how long to wait before the next attempt.
func (p *Pacer) tryCharge(state *flowState, bytes int, rate float64) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	state.owed = max(0, state.owed-rate*now.Sub(state.paidAt).Seconds())
	state.paidAt = now
	if rate == 0 {
		return recheckInterval
	}
	if ahead := time.Duration(state.owed / rate * float64(time.Second)); ahead > burst {
		return min(ahead-burst/2, recheckInterval)
	}
	state.owed += float64(bytes)
	return 0
}
