package budget

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestGrowLeavesTimeForTheWork(t *testing.T) {
	for timeout, wait := range map[time.Duration]time.Duration{time.Second: 500 * time.Millisecond, time.Minute: 55 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStage("memory", stageSize)
			hold(t, s, "", stageSize)
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()

			start := time.Now()
			g := s.NewGrant("")
			require.EqualError(t, g.Grow(ctx, 16*mib), "the limit of memory is reached")
			assert.Equal(t, wait, time.Since(start))
			require.Error(t, g.Grow(ctx, 16*mib))
			assert.Equal(t, wait, time.Since(start), "a second wait must not use up the rest")
			assert.EqualValues(t, 2, s.Rejections())
			assert.EqualValues(t, stageSize, s.Used())
		})
	}
}

func TestWaiterThatGivesUpMakesWayForTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStage("memory", stageSize)
		hold(t, s, "", 64*mib)
		ctx, cancel := context.WithCancelCause(t.Context())
		failure := make(chan error, 1)
		go func() { failure <- new(s.NewGrant("")).Add(ctx, 64*mib) }()
		synctest.Wait()
		isGranted := growLater(t, new(s.NewGrant("")), 16*mib)
		require.False(t, isGranted())

		cause := errors.New("interrupted")
		cancel(cause)
		assert.ErrorIs(t, <-failure, cause)
		assert.True(t, isGranted())
	})
}

func TestTinyGrantsAreNotCounted(t *testing.T) {
	s := NewStage("memory", 100*stageSize)
	assert.Zero(t, hold(t, s, "", maxUncounted).Held())
	assert.EqualValues(t, maxUncounted+1, hold(t, s, "", maxUncounted+1).Held())

	g := s.NewGrant("")
	assert.Zero(t, testing.AllocsPerRun(100, func() {
		assert.NoError(t, g.Grow(t.Context(), kib))
		g.Release()
	}))
}

func TestGuessesLeaveMostOfTheStage(t *testing.T) {
	s := NewStage("memory", stageSize)
	assert.EqualValues(t, 3*mib, new(s.NewGrant("")).GrowSpare(16*mib))
	for range 1000 {
		assert.GreaterOrEqual(t, new(s.NewGrant("")).GrowSpare(16*mib), int64(maxUncounted))
	}
	assert.Less(t, s.Used(), int64(stageSize/4))
}

func TestGuaranteedAndRetainedBytesAreCounted(t *testing.T) {
	s := NewStage("memory", stageSize)
	first := hold(t, s, "", stageSize)
	guaranteed := s.NewGuaranteedGrant("node")
	require.True(t, guaranteed.TryGrow(stageSize))
	retained := first.Retain(stageSize)
	assert.EqualValues(t, 3*stageSize, s.Used())

	first.Release()
	guaranteed.Release()
	retained.Release()
	assert.Zero(t, s.Used())
}

func TestOnlyGrantsThatAreInTheWayAreEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStage("memory", stageSize)
		var evicted atomic.Int32
		stalled := s.NewEvictableGrant("exports", func() { evicted.Add(1) })
		require.True(t, stalled.TryGrow(stageSize))
		modest := s.NewEvictableGrant("exports", func() { t.Error("a modest grant was evicted") })
		require.True(t, modest.TryGrow(mib))

		time.Sleep(10*MaxTurn + time.Second)
		require.Zero(t, evicted.Load(), "nobody waits")

		isGranted := growLater(t, new(s.NewGrant("exports")), 16*mib)
		time.Sleep(5 * MaxTurn)
		assert.EqualValues(t, 1, evicted.Load())
		stalled.Release()
		assert.True(t, isGranted())
	})
}

func TestNilStagesAndGrantsAreUnlimited(t *testing.T) {
	var s *Stage
	for _, g := range []*Grant{nil, new(s.NewGrant("")), s.NewEvictableGrant("", nil)} {
		assert.NoError(t, g.Grow(t.Context(), 1<<40))
		assert.NoError(t, g.Add(t.Context(), 1<<40))
		assert.EqualValues(t, 1<<40, g.GrowSpare(1<<40))
		assert.True(t, new(g.NewSibling()).TryGrow(1<<40))
		assert.Zero(t, g.Held())
		g.Release()
	}
}

func TestOnlySoManyLargeRequestsOfAUserWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStage("memory", stageSize)
		hold(t, s, "", stageSize)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for range maxWaiters + 10 {
			go new(s.NewGrant("")).Grow(ctx, 16*mib)
			time.Sleep(time.Millisecond)
		}
		go new(s.NewGrant("alice")).Grow(ctx, 16*mib)
		time.Sleep(time.Second)
		assert.EqualValues(t, 10, s.Rejections())
	})
}
