// Package deadline provides a context with a deadline that costs little unless somebody waits for it.
//
// context.WithDeadline starts a timer and registers with its parent. Most reads finish without ever
// waiting for their context, and would pay for that in vain.
package deadline

import (
	"context"
	"sync"
	"time"
)

// NewContext is like context.WithDeadline, but defers that call until Done is called, or Err has
// something to report. If the context has ended for several reasons by then, its error may name any of
// them. The context is safe for concurrent use.
func NewContext(parent context.Context, at time.Time) (context.Context, context.CancelFunc) {
	c := &lazyContext{at: at, earliest: at, current: parent}
	if inherited, ok := parent.Deadline(); ok && inherited.Before(at) {
		c.earliest = inherited
	}
	return c, c.cancel
}

type lazyContext struct {
	at       time.Time // its own deadline; the parent enforces an earlier one
	earliest time.Time // of its own deadline and the parent's

	mu          sync.Mutex         // guards the fields below
	current     context.Context    // the parent, until start replaces it
	cancelTimer context.CancelFunc // nil until start
	canceled    bool
}

func (c *lazyContext) Deadline() (time.Time, bool) { return c.earliest, true }
func (c *lazyContext) Done() <-chan struct{}       { return c.start().Done() }

func (c *lazyContext) Err() error {
	c.mu.Lock()
	mayHaveEnded := c.canceled || c.current.Err() != nil || time.Until(c.at) <= 0
	c.mu.Unlock()
	if !mayHaveEnded {
		return nil
	}
	return c.start().Err()
}

// Value also lets package context find the real context, after it has called Done or Err. Derived
// contexts then need no goroutine, and context.Cause works.
func (c *lazyContext) Value(key any) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current.Value(key)
}

// start returns the real context, and creates it if necessary.
func (c *lazyContext) start() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cancelTimer == nil {
		c.current, c.cancelTimer = context.WithDeadline(c.current, c.at)
		if c.canceled {
			c.cancelTimer()
		}
	}
	return c.current
}

func (c *lazyContext) cancel() {
	c.mu.Lock()
	c.canceled = true
	cancelTimer := c.cancelTimer
	c.mu.Unlock()
	if cancelTimer != nil {
		cancelTimer()
	}
}
