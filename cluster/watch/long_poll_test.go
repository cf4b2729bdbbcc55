package watch

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/wire"
)

// withHeldPolls runs a test with a watcher of the prefix "room", once its polls are being held.
func withHeldPolls(t *testing.T, test func(t *testing.T, n *nodes, h *Hub, w *Watcher)) {
	synctest.Test(t, func(t *testing.T) {
		n := newNodes(t)
		h := n.hub()
		defer h.Close()
		w := watchPrefix(t, h, "room", "")
		expectChanges(t, "the beginning", w, true)
		n.polls.Store(0)
		test(t, n, h, w)
	})
}

// expectPromptly checks that a change on b reaches a watcher long before a hold would end.
func expectPromptly(t *testing.T, n *nodes, w *Watcher, bucket, key string) {
	t.Helper()
	w.TakeChanges()
	n.sources[b].RecordChange(bucket, key)
	time.Sleep(3 * minPollInterval)
	if keys := w.TakeChanges().Keys; !slices.Contains(keys, key) {
		t.Errorf("got %q, want %q", keys, key)
	}
}

func TestIdlePollsAreHeld(t *testing.T) {
	withHeldPolls(t, func(t *testing.T, n *nodes, _ *Hub, w *Watcher) {
		time.Sleep(100 * maxHold) // includes pruning
		got := n.polls.Load()
		assert.LessOrEqual(t, got, int64(2*101), "got %d polls of two nodes in 100 holds", got)
		if w.IsIsolated() {
			t.Error("held polls count as silence")
		}
		expectPromptly(t, n, w, "flags", "room1")
	})
}

func TestNewWatchersInterruptHeldPolls(t *testing.T) {
	withHeldPolls(t, func(t *testing.T, n *nodes, h *Hub, first *Watcher) {
		for i := range 3 * maxPrefixes {
			prefix := fmt.Sprint("user/", i, "/")
			expectPromptly(t, n, watchPrefix(t, h, prefix, ""), "flags", prefix+"name")
		}
		expectPromptly(t, n, first, "flags", "room1")

		ctx, cancel := context.WithTimeout(t.Context(), 3*minPollInterval)
		defer cancel()
		w, err := h.WatchKey(ctx, "others", "k", AllPrimaries)
		mustWatch(t, w, err)
		time.Sleep(3 * minPollInterval) // the watcher may have started without b
		expectPromptly(t, n, w, "others", "k")
	})
}

func TestPollsAreBatchedUnderLoad(t *testing.T) {
	withHeldPolls(t, func(t *testing.T, n *nodes, _ *Hub, w *Watcher) {
		for i := range 1000 {
			n.change(fmt.Sprint("room", i), b)
			time.Sleep(minPollInterval / 10)
		}
		time.Sleep(minPollInterval)
		got := n.polls.Load()
		assert.LessOrEqual(t, got, int64(105), "got %d polls in 100 intervals", got)
		if got := len(w.TakeChanges().Keys); got != 1000 {
			t.Errorf("got %d keys, want 1000", got)
		}
	})
}

// Keys without watchers end no hold, but a watcher that resumes from a token still receives them.
func TestUnwatchedKeysWait(t *testing.T) {
	withHeldPolls(t, func(t *testing.T, n *nodes, h *Hub, w *Watcher) {
		watchPrefix(t, h, "user", "").Close()
		time.Sleep(prefixPruneInterval + maxHold)
		token := w.TakeChanges().ResumeToken
		n.polls.Store(0)
		for i := range 100 {
			n.change(fmt.Sprint("user", i), b, c)
			time.Sleep(maxHold / 100)
		}
		if got := n.polls.Load(); got > 4 {
			t.Errorf("got %d polls of two nodes in one hold, want at most 4", got)
		}

		resumed := watchPrefix(t, h, "user", token)
		time.Sleep(3 * minPollInterval)
		got := resumed.TakeChanges()
		assert.False(t, got.Reset, "got.Reset")
		assert.Len(t, got.Keys, 100)
	})
}

// More unwatched keys than fit into a log are written during one hold.
func TestUnwatchedKeysDoNotOverflowTheLog(t *testing.T) {
	withHeldPolls(t, func(t *testing.T, n *nodes, _ *Hub, w *Watcher) {
		key := string(make([]byte, 16<<10))
		for range 2 * maxLogBytes / len(key) {
			n.change(key, b, c)
			time.Sleep(maxHold / 10_000)
		}
		expectChanges(t, "unwatched keys", w, false)
	})
}

// The second node is killed less than one hold after the first one has returned.
func TestQuickRollingRestartCausesNoReset(t *testing.T) {
	withHeldPolls(t, func(t *testing.T, n *nodes, _ *Hub, w *Watcher) {
		n.set(true, false, b)
		time.Sleep(10*time.Second + maxHold/4)
		n.set(false, true, b)
		for n.sources[b].WatchedBucketCount() == 0 {
			time.Sleep(minPollInterval)
		}
		time.Sleep(3 * minPollInterval)
		n.set(true, false, c)
		time.Sleep(10 * time.Second)
		n.set(false, true, c)
		expectChanges(t, "two restarts in a row", w, false)
	})
}

func TestSourceHoldsOnePollPerNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := NewSource()
		request := wire.Marshal([]byte{wireVersion}, &pollRequest{hold: time.Hour})
		responses := make(chan error, 10)
		for range cap(responses) {
			go func() {
				_, err := source.Handle(t.Context(), a, request)
				responses <- err
			}()
		}
		synctest.Wait()
		if got := cap(responses) - len(responses); got != 1 {
			t.Errorf("%d polls are held, want 1", got)
		}

		time.Sleep(maxHold)
		synctest.Wait()
		require.Len(t, responses, cap(responses), "a poll is held for longer than maxHold")
		require.Empty(t, source.held, "a poll is held for longer than maxHold")
		for range cap(responses) {
			assert.NoError(t, <-responses)
		}
	})
}
