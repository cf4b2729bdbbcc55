package transfer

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

	// maxPausedStall is how long writes stay paused for a backup that is stuck, for example on its
	// location.
	maxPausedStall = time.Minute
)

var (
	errPauseFailed  = errors.New("cannot keep writes paused")
	errPauseStalled = fmt.Errorf("it made no progress for %v while writes were paused", maxPausedStall)
)

// whileWritesPaused calls read, and succeeds only if all nodes have refused writes for that whole time.
// read must call progress regularly. If it does not, or the pause fails, abort is called, which must end
// ctx. Writes then resume even if read hangs.
func (e Engine) whileWritesPaused(ctx context.Context, abort context.CancelCauseFunc, read func(progress func()) error) error {
	pause, err := admin.PauseWrites(ctx, e.Client)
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
	stall := time.AfterFunc(maxPausedStall, func() { abort(errPauseStalled) })
	defer stall.Stop()

	err = read(func() { stall.Reset(maxPausedStall) })
	if err == nil {
		err = e.renewPause(ctx, pause.ID) // proves that the pause has held until now
	}
	if err != nil && ctx.Err() != nil {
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
