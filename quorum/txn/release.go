package txn

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// maxConcurrentReads limits the values that awaitReleased holds at the same time.
	maxConcurrentReads = 16

	// maxBacklog limits the transactions that have been acknowledged, and are still releasing their keys. Each one
	// counts with its keys, and with one more for every backlogUnit bytes of memory that its request held.
	maxBacklog  = 1024
	backlogUnit = 32 << 10
)

// mayAnswerAtCommit reports whether the response to an attempt that begins now need not wait for its releases.
// Every later request meets the locks, but indexes, change logs and histories get the new values only at the release.
// This node may not know of a new index or log yet, so the replicas check that again; see register.Lock.Unawaited.
func (t *transaction) mayAnswerAtCommit() bool {
	for _, op := range t.request.Operations {
		if !op.Writes {
			continue
		}
		if settings := t.m.config.Buckets.Get(op.Key.Bucket); settings.Index != "" || settings.KeepChanges > 0 || settings.KeepHistory > 0 {
			return false
		}
	}
	return t.m.config.CheckProtocol(peer.ProtocolUnawaitedLocks) == nil
}

// joinBacklog moves the transaction from the keys in flight to the backlog, so that its releases do not get other
// transactions refused. It returns false if there is no room.
func (t *transaction) joinBacklog() bool {
	units := len(t.keys) + int(t.request.Memory.Held()/backlogUnit)
	if t.m.backlog.TryAcquire(t.user, units) != nil {
		return false
	}
	t.limit.Release(t.user, t.units)
	t.limit = t.m.backlog
	t.units = units
	return true
}

// releaseCommitted releases all keys in the background, and then frees the slot. It waits for the keys that
// the operations have written if the locks have promised that, or to slow the client down while releases lag. It
// returns false if the transaction cannot be acknowledged before ctx ends.
func (t *transaction) releaseCommitted(ctx context.Context, lock register.Lock, committed *slot) bool {
	id := lock.Txn
	var written, others []ring.Key
	for i, key := range t.keys {
		if i != t.token && committed.committedWrite(id, key) != nil {
			written = append(written, key)
		} else {
			others = append(others, key)
		}
	}

	unconfirmed := make(chan []ring.Key, 1) // the written keys whose first release has failed
	t.startCleanup(func(ctx context.Context) {
		var failedOthers []ring.Key
		var wg sync.WaitGroup
		wg.Go(func() { failedOthers = t.m.releaseAll(ctx, others, id, committed) })
		failedWrites := t.m.releaseAll(ctx, written, id, committed)
		unconfirmed <- failedWrites
		wg.Wait()

		remaining := slices.Concat(failedWrites, failedOthers)
		if len(remaining) == 0 {
			t.m.recycle(committed)
		}
		// If the client has left, indexes and watchers would otherwise wait for the sweeper.
		backoff := pacing.Backoff{Initial: 50 * time.Millisecond, Max: time.Second}
		for len(remaining) > 0 && backoff.Wait(ctx) == nil {
			remaining = t.m.releaseAll(ctx, remaining, id, committed)
		}
	})

	if lock.Unawaited && t.joinBacklog() {
		return true
	}
	select {
	case keys := <-unconfirmed:
		return t.awaitReleased(ctx, keys) || lock.Unawaited
	case <-ctx.Done():
	case <-t.m.ctx.Done():
	}
	return len(written) == 0 || lock.Unawaited
}

// awaitReleased waits until a transaction that has committed no longer holds any of the keys. It reads them,
// because a read resolves the lock that it meets, and leaves the result on a majority. It returns false if
// ctx ends first.
func (t *transaction) awaitReleased(ctx context.Context, keys []ring.Key) bool {
	var reads errgroup.Group
	reads.SetLimit(maxConcurrentReads)
	for _, key := range keys {
		reads.Go(func() error {
			backoff := pacing.Backoff{Initial: 50 * time.Millisecond, Max: time.Second}
			for {
				_, e := t.read(ctx, key)
				if e == nil || t.m.config.Buckets.GenerationState(key.Bucket).HasEnded() {
					return nil
				}
				if t.m.ctx.Err() != nil || backoff.Wait(ctx) != nil {
					return e
				}
			}
		})
	}
	err := reads.Wait()
	if err != nil {
		t.m.config.Logger.Debug("cannot confirm the release of a committed transaction", "error", err)
	}
	return err == nil
}

// read reads one key. Its value is charged to the request's memory only during the call.
func (t *transaction) read(ctx context.Context, key ring.Key) (vclock.Object, *request.Error) {
	memory := t.request.Memory.NewSibling()
	defer memory.Release()
	objects, e := t.m.registers.ReadAll(ctx, []ring.Key{key}, time.Time{}, &memory)
	if e != nil {
		return vclock.Object{}, e
	}
	return objects[0], nil
}

// unreleasedError is the error of a transaction that has committed, but cannot be acknowledged. Its outcome
// keeps clients from sending the transaction again without a token.
func unreleasedError(revision uint64) *request.Error {
	return &request.Error{
		Code:    api.CodeQuorumTimeout,
		Outcome: api.Unknown,
		Detail:  fmt.Sprintf("the transaction has committed with revision %d, but not all its writes were confirmed in time, so index queries may still miss them: do not repeat it, unless it has an idempotency key", revision),
	}
}
