package quorum

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
)

// The transaction may have committed, so only the leader can tell the value.
func TestLateReadOfLockedKeyFails(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		result, err := k.other.Get(ctx, k.key, ReadOptions{Scheduler: endsWhileWaiting(cancel)})
		assert.Error(t, err, "got %q", values(result.Object))
		k.release(k.holder)
	})
}

// endsWhileWaiting ends a read's context once its requests are sent.
type endsWhileWaiting context.CancelFunc

func (cancel endsWhileWaiting) Yield() {
	synctest.Wait()
	cancel()
}

func (endsWhileWaiting) Detach() {}
