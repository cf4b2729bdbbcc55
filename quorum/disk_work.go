package quorum

import (
	"context"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer/health"
)

// The local disk may stall beyond any deadline, so requests wait for it on other goroutines. Such work can
// outlive its request, and has limits of its own.

// maxDiskWork limits those goroutines, for each lane.
const maxDiskWork = 3072

// reserveForDisk waits for the memory of values that are about to be passed to the store. It is in the replica's
// stage, so that large requests can continue with the other owners while this disk stalls.
func (c *Coordinator) reserveForDisk(ctx context.Context, bytes int) (*budget.Grant, error) {
	if bytes < minReservedBytes {
		return nil, nil
	}
	memory := c.config.Memory.Replica.NewGrant("")
	return &memory, memory.Grow(ctx, int64(bytes))
}

// startDiskWork runs work on another goroutine, unless the limit refuses it. In either case, it releases memory,
// which may be nil.
func (c *Coordinator) startDiskWork(limit *budget.Limit, memory *budget.Grant, work func()) error {
	if err := limit.TryAcquire("", 1); err != nil {
		memory.Release()
		return err
	}
	c.tasks.run(func() {
		work()
		memory.Release()
		limit.Release("", 1)
	})
	return nil
}

// runDiskWork runs work like startDiskWork, and waits for its result until ctx ends.
func runDiskWork[T any](ctx context.Context, c *Coordinator, work func() (T, error)) (zero T, _ error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	err := c.startDiskWork(c.diskWork, nil, func() {
		value, err := work()
		done <- result{value, err}
	})
	if err != nil {
		return zero, health.ErrTooManyInFlight
	}

	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return zero, errNoResponse
	}
}
