package quorum

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// All owners find an expired register at the same time, but only one should ask the leader to delete it. So
// each starts at a random time, proceeds in random order, and skips what is already deleted in its own store.
// No owner depends on another one. Expired documents use the same queue while garbage collection is blocked.

// queuedPerExpiry is how many queued registers add one concurrent delete, so that expiry keeps up with writes.
const queuedPerExpiry = 256

// expiredKeys is the set of registers that await RunExpiry. It is safe for concurrent use.
type expiredKeys struct {
	mu   sync.Mutex
	keys map[ring.Key]bool
}

// Expire queues a register or document that garbage collection has found expired or locked. It does not
// block. If too many are queued it does nothing, and garbage collection asks again later.
//
// It declines a document that must be kept, or the store would read all of those in every pass, for as long
// as the outage lasts. An owner that restarts reports them again.
func (l *Linearizable) Expire(key ring.Key) (askAgain bool) {
	if l.c.mustKeepDocument(key) {
		return false
	}
	l.expired.mu.Lock()
	defer l.expired.mu.Unlock()
	if len(l.expired.keys) < maxQueuedReproposals {
		l.expired.keys[key] = true
	}
	return true
}

// takeBatch removes some keys, in the random order of the map, and reports how many remain.
func (e *expiredKeys) takeBatch() (batch []ring.Key, queued int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for key := range e.keys {
		batch = append(batch, key)
		delete(e.keys, key)
		if len(batch) > len(e.keys)/queuedPerExpiry {
			break
		}
	}
	return batch, len(e.keys)
}

// RunExpiry deletes the registers and documents that Expire has queued, until ctx ends. It yields to client
// requests while the queue is less than half full.
func (l *Linearizable) RunExpiry(ctx context.Context, throttle pacing.Throttle) {
	for err := ctx.Err(); err == nil; {
		start := time.Now()
		batch, queued := l.expired.takeBatch()
		var deletes sync.WaitGroup
		for _, key := range batch {
			deletes.Go(func() { l.expire(ctx, key) })
		}
		deletes.Wait()
		if queued == 0 {
			err = pacing.Sleep(ctx, rand.N(2*time.Second))
		} else if queued < maxQueuedReproposals/2 {
			err = throttle.Pause(ctx, pacing.Maintenance, time.Since(start))
		}
	}
}

func (l *Linearizable) expire(ctx context.Context, key ring.Key) {
	if ctx.Err() != nil || !l.c.tasks.tryAdd() {
		return
	}
	defer l.c.tasks.done()
	var object vclock.Object
	stored, _, err := l.c.config.Local.Get(key)
	if err == nil && stored != nil {
		object, err = vclock.DecodeObject(stored)
	}
	switch {
	case err != nil:
		l.c.config.Logger.Warn("cannot read an expired key", "bucket", key.Bucket, "error", err)
	case object.IsLocked(): // that can take seconds, and must not delay the batch
		l.Repropose(key)
	case version.IsExpiredRegister(object, l.c.config.Now()):
		l.repropose(ctx, key)
	case object.IsExpiredDocument(version.Nanos(l.c.config.Now())):
		l.c.discardExpiredDocument(ctx, key)
	}
}
