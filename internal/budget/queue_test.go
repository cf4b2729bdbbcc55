package budget

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestQueueGrantsEqualUnitsToUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue("test", 4)
		require.NoError(t, q.Acquire(t.Context(), "L", 4))
		units := map[rune]int64{'L': 4, 's': 1}
		granted := make(chan rune, 100)
		const arrivals = "LLLsssssssss"
		for _, user := range arrivals {
			go func() {
				assert.NoError(t, q.Acquire(t.Context(), string(user), units[user]))
				granted <- user
				q.Release(units[user])
			}()
			synctest.Wait()
		}
		q.Release(4)
		var order []rune
		for range arrivals {
			order = append(order, <-granted)
		}
		synctest.Wait()
		assert.Equal(t, "sssLssssLssL", string(order))
		assert.Empty(t, q.flows)
		assert.EqualValues(t, 4, q.free)
	})
}

func TestQueueMovesOnAfterATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue("test", 4)
		require.NoError(t, q.Acquire(t.Context(), "", 3))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go func() { assert.EqualError(t, q.Acquire(ctx, "", 4), "the limit of test is reached") }()
		synctest.Wait()
		require.NoError(t, q.Acquire(t.Context(), "", 1))
		synctest.Wait()
		assert.EqualValues(t, 1, q.Rejections())
		assert.Zero(t, q.free)
	})
}
