package budget

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// All reservations hold a part of the pool, and then need more than all of it.
func TestPoolServesLargeReservationsInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := NewPool("test", 80)
		began := time.Now()
		var workers sync.WaitGroup
		for i := range 8 {
			r := pool.NewReservation(nil)
			require.NoError(t, r.TryAdd(10))
			workers.Go(func() {
				defer r.Release()
				assert.NoError(t, r.Add(t.Context(), 1000))
				assert.Equal(t, time.Duration(i)*time.Second, time.Since(began))
				time.Sleep(time.Second)
			})
			synctest.Wait()
		}
		workers.Wait()
		assert.Zero(t, pool.used)
	})
}

func TestPoolEvictsOnlyWhileOthersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := NewPool("test", 10)
		slowWork, evict := context.WithCancel(t.Context())
		slow := pool.NewReservation(evict)
		require.NoError(t, slow.TryAdd(11))
		time.Sleep(10*MaxTurn + time.Second)
		require.NoError(t, slowWork.Err())

		other := pool.NewReservation(nil)
		require.ErrorIs(t, other.TryAdd(11), ErrPoolExhausted)
		require.ErrorIs(t, other.Add(slowWork, 11), context.Canceled)
		slow.Shrink(10)
		assert.NoError(t, other.TryAdd(11))
	})
}

func TestGuaranteedShareLeavesRoomForOthers(t *testing.T) {
	b := New("test", 100)
	client := b.NewShare()
	require.True(t, client.TryGrow(100))
	job := b.NewGuaranteedShare(&Account{})
	sibling := job.NewSibling()
	assert.True(t, sibling.TryGrow(500))
	client.Release()
	assert.True(t, client.TryGrow(100))
}

func TestWindowFollowsObjectSizes(t *testing.T) {
	var window Window
	var counts []int
	for _, size := range []int{0, 1, 1, 50, 500, 1, 1} {
		count := window.Next(100, 20)
		counts = append(counts, count)
		for range count {
			window.Observe(size)
		}
	}
	assert.Equal(t, []int{1, 16, 20, 20, 2, 1, 16}, counts)
}
