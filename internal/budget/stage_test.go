package budget

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	kib       = 1 << 10
	mib       = 1 << 20
	stageSize = 96 * mib
)

// hold returns a grant that has got its bytes without waiting.
func hold(t *testing.T, s *Stage, user string, bytes int64) *Grant {
	t.Helper()
	g := new(s.NewGrant(user))
	require.True(t, g.TryGrow(bytes), "%d bytes for %q", bytes, user)
	return g
}

// fill takes grants of one size until the stage refuses one, and returns their total.
func fill(s *Stage, user string, bytes int64) (total int64) {
	for new(s.NewGrant(user)).TryGrow(bytes) {
		total += bytes
	}
	return total
}

// growLater starts Grow on another goroutine, and returns a function that reports whether it has succeeded.
func growLater(t *testing.T, g *Grant, bytes int64) (isGranted func() bool) {
	var granted atomic.Bool
	go func() { granted.Store(g.Grow(t.Context(), bytes) == nil) }()
	synctest.Wait()
	return func() bool {
		synctest.Wait()
		return granted.Load()
	}
}

func TestRequestOfAnySizeRunsOnceOthersHoldLessThanHalf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStage("memory", stageSize)
		other := hold(t, s, "", stageSize/2)
		isGranted := growLater(t, new(s.NewGrant("")), 3*stageSize)
		require.False(t, isGranted())

		other.Shrink(stageSize/2 - 1)
		assert.True(t, isGranted())
	})
}

func TestSmallRequestsNeverWaitBehindLargeOnes(t *testing.T) {
	for _, user := range []string{"", "alice"} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStage("memory", stageSize)
			hold(t, s, user, 2*stageSize)
			require.False(t, growLater(t, new(s.NewGrant(user)), 64*mib)())

			assert.GreaterOrEqual(t, fill(s, user, 4*mib), int64(4*mib))
			assert.GreaterOrEqual(t, fill(s, user, 512*kib), int64(stageSize/16))
			assert.LessOrEqual(t, s.Used(), int64(2*stageSize+stageSize/4))
		})
	}
}

func TestUsersDivideTheReserveOfSmallRequests(t *testing.T) {
	s := NewStage("memory", stageSize)
	hold(t, s, "", stageSize)
	assert.EqualValues(t, stageSize/16, fill(s, "alice", 512*kib))
	assert.EqualValues(t, stageSize/32, fill(s, "bob", 512*kib))
	for i := range 100 {
		fill(s, fmt.Sprint("user", i), 512*kib)
	}
	assert.EqualValues(t, stageSize+stageSize/8, s.Used(), "the reserve does not grow with the number of users")
}

func TestLargeRequestsStayOutOfTheReserve(t *testing.T) {
	s := NewStage("memory", stageSize)
	hold(t, s, "", stageSize)

	announced := s.NewGrant("")
	announced.Expect(64 * mib)
	assert.False(t, announced.TryGrow(64*kib), "the first step of a large upload")

	grown := hold(t, s, "", 512*kib)
	fill(s, "", 2*mib)
	before := s.Used()
	assert.False(t, grown.TryGrow(2*mib), "a request that outgrows its class brings its bytes along")
	assert.Equal(t, before, s.Used())
}

// I16: whatever one user holds and never returns, another can run a request of any size.
func TestOneUserCannotStopTheOthers(t *testing.T) {
	sizes := []int64{64 * kib, 700 * kib, 4 * mib, 16 * mib, 64 * mib, 300 * mib}
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		s := NewStage("memory", stageSize)
		for range 4 {
			fill(s, "greedy", sizes[random.IntN(len(sizes))])
		}
		hold(t, s, "bob", 100*kib)
		hold(t, s, "alice", sizes[random.IntN(len(sizes))])
	}
}

func TestOneUserGetsHalf(t *testing.T) {
	assert.EqualValues(t, stageSize/2, fill(NewStage("memory", stageSize), "alice", 1*mib))
	assert.EqualValues(t, stageSize, fill(NewStage("memory", stageSize), "", 1*mib))
}

func TestSmallRequestsDoNotStarveALargeOneOfTheirUser(t *testing.T) {
	s := NewStage("memory", stageSize)
	fill(s, "alice", 512*kib)
	hold(t, s, "alice", 64*mib)
}

func TestWaitingUsersGetSimilarBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStage("memory", stageSize)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		users := []struct {
			name    string
			clients int
			bytes   int64
			total   atomic.Int64
		}{{name: "", clients: 200, bytes: 8 * mib}, {name: "few", clients: 10, bytes: 16 * mib}, {name: "huge", clients: 10, bytes: 40 * mib}}

		var wg sync.WaitGroup
		for i := range users {
			user := &users[i]
			for range user.clients {
				wg.Go(func() {
					g := s.NewGrant(user.name)
					for g.Add(ctx, user.bytes) == nil && ctx.Err() == nil {
						time.Sleep(100 * time.Millisecond)
						user.total.Add(user.bytes)
						g.Release()
					}
					g.Release()
				})
			}
		}
		wg.Wait()
		assert.InEpsilon(t, users[0].total.Load(), users[1].total.Load(), 0.5)
		assert.InEpsilon(t, users[0].total.Load(), users[2].total.Load(), 0.5)
	})
}

func TestSiblingsDoNotWaitForEachOther(t *testing.T) {
	s := NewStage("memory", stageSize)
	first := hold(t, s, "", stageSize)
	sibling := first.NewSibling()
	require.True(t, sibling.TryGrow(stageSize))
	assert.False(t, new(s.NewGrant("")).TryGrow(16*mib))

	sibling.MoveTo(first)
	sibling.Release()
	assert.EqualValues(t, 2*stageSize, s.Used())
	first.Release()
	assert.Zero(t, s.Used())
}

func TestRequestsThatHaveBegunGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewStage("memory", stageSize)
		begun := hold(t, s, "", 16*mib)
		other := hold(t, s, "", 80*mib)
		isNewGranted := growLater(t, new(s.NewGrant("")), 64*mib)
		isBegunGranted := growLater(t, begun, 64*mib)

		other.Release()
		assert.True(t, isBegunGranted())
		assert.False(t, isNewGranted())
	})
}

// Requests of many users grow in steps, as uploads do. All of them finish, within a bounded total.
func TestGrowingRequestsFinishInBoundedMemory(t *testing.T) {
	const largest = 64 * mib
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			s := NewStage("memory", stageSize)
			users := []int{0, 1, 3, 100}[seed%4]
			var wg sync.WaitGroup
			for range 200 {
				g := s.NewGrant("")
				if users > 0 {
					g = s.NewGrant(fmt.Sprint("user", random.IntN(users)))
				}
				total := int64(largest) >> random.IntN(8)
				pause := time.Duration(1+random.IntN(50)) * time.Millisecond
				announces := random.IntN(2) == 0
				wg.Go(func() {
					defer g.Release()
					if announces {
						g.Expect(total)
					}
					for bytes := int64(32 * kib); bytes <= total; bytes *= 2 {
						assert.NoError(t, g.Grow(t.Context(), bytes))
						assert.LessOrEqual(t, s.Used(), int64(2*stageSize+2*largest), "seed %d", seed)
						time.Sleep(pause)
					}
				})
			}
			wg.Wait()
			assert.Zero(t, s.Used())
			assert.Empty(t, s.accounts)
			assert.Empty(t, s.queues)
		})
	}
}

func TestSmallestStageAdmitsOneRequest(t *testing.T) {
	s := NewStage("memory", 1)
	hold(t, s, "alice", mib)
	assert.False(t, new(s.NewGrant("alice")).TryGrow(mib))
}
