package health

import (
	"sync/atomic"
	"time"
)

// The hedge budget is counted in tokens.
const (
	tokensPerRead  = 50 // so at most 5 % of reads are hedged
	tokensPerHedge = 1000
	maxTokens      = 10_000 // allows a burst of 10 hedges
)

// HedgeBudget is a token bucket that limits hedged requests, which go to an additional replica because
// another one is slow, to a fraction of all reads. This keeps hedging from doubling the load on a
// cluster that is slow as a whole. The zero value is an empty bucket. It is safe for concurrent use.
type HedgeBudget struct{ tokens atomic.Int64 }

// CreditRead adds the tokens for one read. Call it once per read.
func (h *HedgeBudget) CreditRead() {
	if h.tokens.Load() < maxTokens { // a race may overshoot slightly, which is harmless
		h.tokens.Add(tokensPerRead)
	}
}

// TrySpend takes the tokens for one hedged request. It returns false if there are not enough.
func (h *HedgeBudget) TrySpend() bool {
	for {
		tokens := h.tokens.Load()
		if tokens < tokensPerHedge {
			return false
		}
		if h.tokens.CompareAndSwap(tokens, tokens-tokensPerHedge) {
			return true
		}
	}
}

// ReadFailureTimeout returns how long a read waits for a replica with the given latency percentile
// before it treats the replica as failed. Replacing a failed replica is not speculative, so it
// needs no tokens. Without this limit, a read would wait for half of its timeout whenever the
// budget is empty.
func ReadFailureTimeout(percentile time.Duration) time.Duration {
	return max(8*percentile, 300*time.Millisecond)
}
