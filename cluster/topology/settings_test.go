package topology

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// add has the members agree on settings with more bytes, which identify the change.
func (w *world) add(i int, appended ...byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	return w.manager(i).ChangeSettings(ctx, func(now *ring.Layout) ([]byte, error) {
		_, have := now.Settings()
		return append(slices.Clone(have), appended...), nil
	})
}

// All members change settings concurrently, also while the ring changes. Each change of settings is
// applied once, and the ring change still takes every step.
func TestSettingsWhileTheRingChanges(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 5, func(t *testing.T, w *world) {
		w.settle()
		var adding sync.WaitGroup
		stop, made := make(chan struct{}), make([]int, 4)
		for i := 1; i <= 3; i++ {
			adding.Go(func() {
				for {
					select {
					case <-stop:
						return
					case <-time.After(w.between(0, 3*time.Second)):
					}
					assert.NoError(t, w.add(i, byte(i)), "n%d", i)
					made[i]++
				}
			})
		}
		for _, c := range []struct {
			change api.RingChange
			want   string
		}{
			{api.RingChange{Add: []string{"n4", "n5"}}, "n1 n2 n3 n4 n5"},
			{api.RingChange{Remove: []string{"n5"}}, "n1 n2 n3 n4"},
		} {
			assert.NoError(t, w.change(2, c.change))
			w.until(5*time.Minute, c.want, func() bool {
				return w.layout(2).Phase() == ring.Stable && w.members() == c.want
			})
		}
		close(stop)
		adding.Wait()
		w.ends("n1 n2 n3 n4")
		version, settings := w.newest().Settings()
		got := make([]int, 4)
		for _, by := range settings {
			got[by]++
		}
		assert.Equal(t, made, got)
		assert.Len(t, settings, int(version))
		assert.Equal(t, uint64(7), w.newest().Version())
	}))
}

// A side without a majority changes no settings, and says so at once.
func TestSettingsAreRefused(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		assert.NoError(t, w.add(1, 1))
		w.settle()
		w.split([]int{1}, []int{2, 3, 4})
		w.settle()
		began := time.Now()
		err := w.add(1, 1)
		assert.Equal(t, Unavailable, codeOf(err), "error: %v", err)
		assert.LessOrEqual(t, time.Since(began), time.Second)
		assert.NoError(t, w.add(2, 2))
		w.split()
		w.until(10*time.Second, "n1 knows", func() bool {
			_, settings := w.layout(1).Settings()
			return slices.Equal(settings, []byte{1, 2})
		})
		w.settle()
		no := errors.New("no")
		if err := w.manager(1).ChangeSettings(t.Context(), func(*ring.Layout) ([]byte, error) {
			return nil, no
		}); err != no {
			t.Errorf("got %v, want %v", err, no)
		}
	}))
}

// Any member can set, replace and remove a part of the layout.
func TestChangePart(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		change := func(i int, next string) error {
			return w.manager(i).ChangePart(t.Context(), ring.Users, func([]byte) ([]byte, error) {
				return []byte(next), nil
			})
		}
		w.settle()
		for i, next := range []string{"a", "b", ""} {
			assert.NoError(t, change(i+1, next))
			if got := w.layout(i + 1).Part(ring.Users); string(got) != next {
				t.Errorf("n%d has %q, want %q", i+1, got, next)
			}
		}
	}))
}

// Any node that has held a key of a bucket reports it, member or not. All members must respond.
func TestHeld(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		w.with(func() { w.host(3).bucket, w.host(4).bucket = "b", "c" })
		if err := w.add(1, 1); err != nil { // not all nodes have it yet
			t.Fatal(err)
		}
		for bucket, want := range map[string]bool{"a": false, "b": true, "c": true, "": false} {
			held, silent := w.manager(1).AnyNodeEverStoredBucket(t.Context(), bucket)
			assert.Equal(t, want, held, "bucket %q", bucket)
			assert.Empty(t, silent, "bucket %q", bucket)
		}
		for i := 1; i <= 4; i++ {
			assert.Equal(t, uint64(2), w.layout(i).Revision(), "n%d has answered by revision %d", i, w.layout(i).Revision())
		}
		w.split([]int{1, 2, 4}, []int{3})
		held, silent := w.manager(1).AnyNodeEverStoredBucket(t.Context(), "b")
		require.False(t, held, "without n3")
		assert.Equal(t, []string{"n3"}, silent, "without n3")
	}))
}
