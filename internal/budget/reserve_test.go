package budget

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// shareOfMiB returns a share that holds some MiB. The account may be nil.
func shareOfMiB(t *testing.T, b *Budget, account *Account, mebibytes int64) *Share {
	s := b.NewShareFor(account)
	require.True(t, s.TryGrow(mebibytes<<20))
	return &s
}

// startGrowing returns once Grow has ended or is waiting.
func startGrowing(ctx context.Context, s *Share, mebibytes int64) <-chan bool {
	result := make(chan bool, 1)
	go func() { result <- s.Grow(ctx, WaitDeadline(ctx), mebibytes<<20) }()
	synctest.Wait()
	return result
}

func TestGrowWaitsBriefly(t *testing.T) {
	for timeout, want := range map[time.Duration]time.Duration{time.Second: time.Second / 2, time.Minute: maxWait} {
		synctest.Test(t, func(t *testing.T) {
			b := New("memory", 96<<20)
			holder := shareOfMiB(t, b, nil, 96)
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			start := time.Now()
			assert.False(t, <-startGrowing(ctx, shareOfMiB(t, b, nil, 0), 1))
			assert.Equal(t, want, time.Since(start))
			assert.EqualValues(t, 1, b.Rejections())
			holder.Release()
			assert.Zero(t, b.Used(), "a request that has left gets nothing")
		})
	}
}

func TestGrowPrefersRequestsThatHaveBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New("memory", 96<<20)
		holder := shareOfMiB(t, b, nil, 90)
		fresh := startGrowing(t.Context(), shareOfMiB(t, b, nil, 0), 10)
		begun := startGrowing(t.Context(), shareOfMiB(t, b, nil, 6), 16)
		holder.Shrink(80 << 20)
		assert.True(t, <-begun)
		assert.False(t, <-fresh)
	})
}

func TestWaitersDoNotBlockEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New("memory", 96<<20)
		var user Account
		first := shareOfMiB(t, b, &user, 20)
		second := shareOfMiB(t, b, &user, 20)
		waiting := startGrowing(t.Context(), first, 40)
		start := time.Now()
		assert.False(t, <-startGrowing(t.Context(), second, 40))
		assert.True(t, <-startGrowing(t.Context(), shareOfMiB(t, b, new(Account), 0), 4), "another user")
		second.Release()
		assert.True(t, <-waiting)
		assert.Zero(t, time.Since(start))
	})
}

func TestGuessesLeaveMostOfTheBudget(t *testing.T) {
	b := NewWithHeadroom("memory", 96<<20)
	for range 1000 {
		s := b.NewShare()
		require.GreaterOrEqual(t, s.GrowSpare(16<<20), int64(24<<10))
	}
	assert.LessOrEqual(t, b.Used(), int64(24<<20))
	assert.Zero(t, b.Rejections())
}

func TestMovedAndRetainedBytesAreReturned(t *testing.T) {
	b := NewWithHeadroom("memory", 96<<20)
	var user Account
	s := b.NewShareFor(&user)
	borrower := s.NewSibling()
	require.True(t, borrower.TryGrow(100<<10))
	require.True(t, s.TryGrow(90<<20))
	borrower.MoveTo(&s)
	retained := s.Retain(90 << 20)
	s.Shrink(50 << 10)
	assert.EqualValues(t, 90<<20+50<<10, b.Used())
	s.Release()
	retained.Release()
	assert.Zero(t, b.Used())
	assert.Zero(t, user)
}

func TestGrowDoesNotStarveAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New("memory", 96<<20)
		holder := shareOfMiB(t, b, nil, 96)
		growing := startGrowing(t.Context(), shareOfMiB(t, b, nil, 0), 8)
		go b.Acquire(10<<20, 0)
		synctest.Wait()
		holder.Shrink(86 << 20)
		synctest.Wait()
		assert.Empty(t, growing, "Grow has returned")
		holder.Release()
		assert.True(t, <-growing)
	})
}

func TestStalledHolderLeavesRoomInAQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue("keys", 12)
		hold := func(user string, n int64) (func(), error) {
			return q.Hold(t.Context(), WaitDeadline(t.Context()), user, n)
		}
		release, err := hold("heavy", 8)
		require.NoError(t, err)
		_, err = hold("heavy", 1)
		assert.Error(t, err, "beyond two thirds")
		_, err = hold("light", 4)
		assert.NoError(t, err, "another user")

		release()
		release()
		_, err = hold("heavy", 8)
		assert.NoError(t, err, "after the release")
		_, err = hold("light", 1)
		assert.Error(t, err, "beyond the size")
	})
}
