package clock

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

// A comparison cannot notice that the only clock, or most of them, have been set back. So each node
// remembers the time that the cluster has reached, also across restarts. While the cluster time is before
// that, one of the two is wrong, and no node can tell which.

// unknownDowntime is added to the lag after a setback. The time that was reached is only a lower bound,
// because the node may have been stopped since.
const unknownDowntime = time.Hour

// jumpProbation is how long the time must stay ahead, also after a stop, before it counts as reached.
const jumpProbation = 5 * time.Minute

// Restore loads the time that Remember has saved in a file, or creates the file. It must precede Attach.
func (c *Clock) Restore(path string) error {
	saved, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return os.WriteFile(path, nil, 0o600)
	}
	if err != nil {
		return err
	}
	if len(saved) != 8 { // no write has reached the disk
		return nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.reached = time.UnixMilli(int64(binary.BigEndian.Uint64(saved)))
	c.publish(*c.state.Load())
	return nil
}

// Remember advances the time that the cluster has reached, and saves it in a file, until ctx ends. It is
// separate from Run, so that a stalled disk delays no comparison.
func (c *Clock) Remember(ctx context.Context, path string, logger *slog.Logger) {
	select {
	case <-c.firstConfirmed:
	case <-ctx.Done():
		return
	}
	backoff := pacing.Backoff{Initial: time.Minute, Max: time.Hour}
	for {
		err := c.keepSaving(ctx, path)
		if err == nil {
			return
		}
		logger.Warn("cannot save the time, so a restart may not notice a clock that was set back; retrying", "error", err)
		if backoff.Wait(ctx) != nil {
			return
		}
	}
}

// keepSaving writes in place and creates no file, so that it works on a full disk, and puts nothing
// into a directory that was emptied. It does not sync, because an earlier time is a lower bound too.
func (c *Clock) keepSaving(ctx context.Context, path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	for err == nil && ctx.Err() == nil {
		_, err = file.WriteAt(binary.BigEndian.AppendUint64(nil, uint64(c.advanceReached().UnixMilli())), 0)
		_ = pacing.Sleep(ctx, checkInterval) // the loop checks ctx
	}
	return errors.Join(err, file.Close())
}

// advanceReached is called once for each checkInterval. Until a jump ahead has lasted for jumpProbation, it
// follows at only twice the speed of time. Clocks that were far ahead for a minute then cause a setback of
// only a minute.
func (c *Clock) advanceReached() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.Now()
	ahead := now.Sub(c.reached)
	switch {
	case ahead <= 0:
		c.jumpAge = 0
	case ahead <= 2*checkInterval, c.reached.IsZero(), c.jumpAge >= jumpProbation:
		c.reached = now
		c.jumpAge = 0
	default:
		c.reached = c.reached.Add(2 * checkInterval)
		c.jumpAge += checkInterval
	}
	return c.reached
}

// publish makes a state the current one, with its setback. The caller holds c.mu.
func (c *Clock) publish(next state) {
	next.SetBack = c.reached.Sub(next.base.Add(time.Since(c.origin)))
	if next.SetBack <= tolerance {
		next.SetBack = 0
	}
	c.state.Store(&next)
	if next.confirmed {
		c.markConfirmed()
	}
}
