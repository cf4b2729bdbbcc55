// Package poll waits for conditions in tests.
//
// A check returns nil if its condition holds, and otherwise an error that describes what it saw.
// It runs on the caller's goroutine, so it may call t.Fatal, and synctest.Wait in virtual time.
package poll

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

// Until is like Wait, but fails the test after the limit. what completes the phrase "waiting for".
func Until(t testing.TB, what string, limit, interval time.Duration, check func() error) {
	t.Helper()
	if err := Wait(limit, interval, check); err != nil {
		t.Fatalf("waiting for %s: %v", what, err)
	}
}

// Wait calls check at once, and then after each interval until it succeeds. The first failure after
// the limit is returned.
func Wait(limit, interval time.Duration, check func() error) error {
	return wait(context.Background(), limit, interval, check)
}

// WaitContext is like Wait for a check that may block: its context ends at the limit, or with ctx.
func WaitContext(ctx context.Context, limit, interval time.Duration, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return wait(ctx, limit, interval, func() error { return check(ctx) })
}

func wait(ctx context.Context, limit, interval time.Duration, check func() error) error {
	began := time.Now()
	var last error
	for {
		err := check()
		if err == nil {
			return nil
		}
		// An interrupted check only reports the interruption, so the previous error says more.
		if last == nil || ctx.Err() == nil {
			last = err
		}
		if time.Since(began) > limit || pacing.Sleep(ctx, interval) != nil {
			return fmt.Errorf("gave up after %v: %w", time.Since(began).Round(time.Millisecond), last)
		}
	}
}

// Expect returns nil if ok is true, and otherwise the formatted error. It is meant for checks.
func Expect(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// Equal returns an error with both values if they differ. It is meant for checks.
func Equal[T comparable](want, got T) error {
	return Expect(got == want, "got %v, want %v", got, want)
}
