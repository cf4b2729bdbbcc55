package deadline

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

type constructor func(context.Context, time.Time) (context.Context, context.CancelFunc)

// observe describes a context before and after it ends for the given reason.
func observe(t *testing.T, create constructor, reason string, waitsEarly bool) (description string) {
	type key struct{}
	synctest.Test(t, func(t *testing.T) {
		parent, cancelParent := context.WithCancelCause(context.WithValue(t.Context(), key{}, "value"))
		defer cancelParent(nil)
		if reason == "parent's deadline" {
			var stop context.CancelFunc
			parent, stop = context.WithTimeout(parent, time.Millisecond)
			defer stop()
		}
		ctx, cancel := create(parent, time.Now().Add(time.Second))
		defer cancel()
		waiter := ctx
		if waitsEarly {
			var stop context.CancelFunc
			waiter, stop = context.WithCancel(ctx)
			defer stop()
		}
		at, _ := ctx.Deadline()
		description = fmt.Sprintln(time.Until(at), ctx.Err(), context.Cause(ctx), ctx.Value(key{}))

		switch reason {
		case "cancel":
			cancel()
		case "parent's cancel":
			cancelParent(errors.New("a cause"))
		default:
			time.Sleep(time.Until(at))
			synctest.Wait()
		}
		description += fmt.Sprintln(ctx.Err(), context.Cause(ctx), waiter.Err(), ctx.Value(key{}))
		<-waiter.Done()
		description += time.Until(at).String()
	})
	return description
}

func TestBehavesLikeWithDeadline(t *testing.T) {
	for _, reason := range []string{"cancel", "deadline", "parent's cancel", "parent's deadline"} {
		for _, waitsEarly := range []bool{false, true} {
			got := observe(t, NewContext, reason, waitsEarly)
			want := observe(t, context.WithDeadline, reason, waitsEarly)
			if got != want {
				t.Errorf("%s, waiting early: %v: got %q, want %q", reason, waitsEarly, got, want)
			}
		}
	}
}

func TestErrStartsNoTimer(t *testing.T) {
	ctx, cancel := NewContext(t.Context(), time.Now().Add(time.Hour))
	defer cancel()
	require.NoError(t, ctx.Err())
	if ctx.(*lazyContext).cancelTimer != nil {
		t.Error("after Err: got a timer, want none")
	}
}

// overdueContext has passed its deadline, but its timer has not fired yet.
type overdueContext struct{ context.Context }

func (overdueContext) Deadline() (time.Time, bool) { return time.Unix(1, 0), true }

// After an error, callers check their own context to learn whether their deadline was the reason.
func TestDoesNotEndBeforeParentWithEarlierDeadline(t *testing.T) {
	ctx, cancel := NewContext(overdueContext{t.Context()}, time.Now().Add(time.Hour))
	defer cancel()
	select {
	case <-ctx.Done():
		t.Errorf("it has ended with %v", ctx.Err())
	default:
	}
}
