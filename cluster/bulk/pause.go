package bulk

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/pacing"
)

const (
	pauseRenewInterval = api.WritePauseLease / 3

	// pauseAttempts is how often a renewal is tried while a node does not respond.
	pauseAttempts = 3
)

var (
	errPauseFailed  = errors.New("cannot keep writes paused")
	errPauseTooLong = errors.New("reading the linearizable buckets takes longer than their writes may be paused")
)

// whileWritesPaused calls read, and succeeds only if all nodes have refused writes to linearizable buckets
// for that whole time. If the pause fails or exceeds the limit, abort is called, which must end ctx. Writes
// then resume even if read hangs.
func (e Engine) whileWritesPaused(ctx context.Context, abort context.CancelCauseFunc, limit time.Duration, read func() error) error {
	deadline := time.Now().Add(limit)
	pause, err := admin.PauseWrites(ctx, e.Client) // not cut short, because only its ID can end the pause
	if err != nil {
		return fmt.Errorf("%w: %w", errPauseFailed, err)
	}
	var keeper sync.WaitGroup
	defer keeper.Wait()
	keepCtx, stopKeeping := context.WithCancel(ctx)
	defer stopKeeping()
	keeper.Go(func() {
		if err := e.keepPaused(keepCtx, pause.ID); keepCtx.Err() == nil {
			abort(err)
		}
		e.endPause(ctx, pause.ID)
	})
	expiry := time.AfterFunc(time.Until(deadline), func() { abort(fmt.Errorf("%w (%v)", errPauseTooLong, limit)) })

	err = read()
	if err == nil {
		err = e.renewPause(ctx, pause.ID) // proves that the pause has held until now
	}
	if !expiry.Stop() {
		<-ctx.Done() // abort may not have been called yet
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// keepPaused renews a pause until that fails or ctx ends.
func (e Engine) keepPaused(ctx context.Context, id string) error {
	for pacing.Sleep(ctx, pauseRenewInterval) == nil {
		if err := e.renewPause(ctx, id); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (e Engine) renewPause(ctx context.Context, id string) error {
	err := retry(ctx, pauseAttempts, func() error { return admin.RenewWritePause(ctx, e.Client, id) })
	if err != nil {
		return fmt.Errorf("%w: %w", errPauseFailed, err)
	}
	return nil
}

// endPause ends a pause, even if ctx has ended.
func (e Engine) endPause(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pauseRenewInterval)
	defer cancel()
	if err := admin.EndWritePause(ctx, e.Client, id); err != nil {
		e.warnf("some nodes may refuse writes for up to %v more: %v", api.WritePauseLease, err)
	}
}
