package budget

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestLimit(t *testing.T) {
	const (
		full      = "the limit of 8 things is reached"
		overShare = "this user's share of the limit of 8 things is used up"
	)
	type attempt struct {
		user    string
		n       int
		refusal string // "" if it succeeds
	}
	for name, test := range map[string]struct {
		newLimit func(name string, size int) *Limit
		attempts []attempt
	}{
		"an undivided limit ignores users": {
			NewLimit, []attempt{{"a", 4, ""}, {"a", 4, ""}, {"b", 1, full}, {"", 1, full}},
		},
		"a refusal takes nothing": {
			NewLimit, []attempt{{"", 5, ""}, {"", 4, full}, {"", 3, ""}},
		},
		"no user, no share": {
			NewDividedLimit, []attempt{{"", 4, ""}, {"", 4, ""}, {"", 1, full}},
		},
		"each user gets half of the rest": {
			NewDividedLimit, []attempt{{"a", 3, ""}, {"a", 1, ""}, {"a", 1, overShare}, {"b", 1, ""}, {"b", 1, ""}, {"b", 1, overShare}},
		},
		"units without a user are not free": {
			NewDividedLimit, []attempt{{"", 4, ""}, {"a", 1, ""}, {"a", 1, ""}, {"a", 1, overShare}},
		},
		"a first request may exceed the share": {
			NewDividedLimit, []attempt{{"a", 7, ""}, {"a", 1, overShare}, {"b", 1, ""}},
		},
		"a first request may not exceed the limit": {
			NewDividedLimit, []attempt{{"a", 9, full}, {"a", 8, ""}},
		},
		"a full limit is not blamed on the user": {
			NewDividedLimit, []attempt{{"a", 1, ""}, {"", 7, ""}, {"a", 1, full}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			limit := test.newLimit("things", 8)
			var rejections uint64
			for range 2 { // releasing must return everything
				var granted []attempt
				for i, a := range test.attempts {
					err := limit.TryAcquire(a.user, a.n)
					if a.refusal != "" {
						require.EqualError(t, err, a.refusal, "attempt %d", i)
						rejections++
						continue
					}
					require.NoError(t, err, "attempt %d", i)
					granted = append(granted, a)
				}
				for _, a := range granted {
					limit.Release(a.user, a.n)
				}
				assert.Zero(t, limit.InUse())
				assert.Empty(t, limit.byUser)
				assert.Equal(t, rejections, limit.Rejections())
			}
		})
	}
}

func TestLimitUnderConcurrency(t *testing.T) {
	const size = 6
	limit := NewDividedLimit("things", size)
	var held atomic.Int64
	var rejections atomic.Uint64
	var clients sync.WaitGroup
	for _, user := range []string{"", "", "", "a", "a", "a", "b", "b"} {
		clients.Go(func() {
			for i := range 2000 {
				n := 1 + i%size
				if limit.TryAcquire(user, n) != nil {
					rejections.Add(1)
					continue
				}
				assert.LessOrEqual(t, held.Add(int64(n)), int64(size))
				runtime.Gosched() // so that the holders overlap
				held.Add(-int64(n))
				limit.Release(user, n)
			}
		})
	}
	clients.Wait()

	assert.Positive(t, rejections.Load())
	assert.Equal(t, rejections.Load(), limit.Rejections())
	assert.Zero(t, limit.InUse())
	assert.Empty(t, limit.byUser)
}

// Every Get and Put passes two limits.
func TestLimitWithoutUserNeitherLocksNorAllocates(t *testing.T) {
	limit := NewDividedLimit("things", 1)
	limit.mu.Lock()
	defer limit.mu.Unlock()
	allocations := testing.AllocsPerRun(100, func() {
		require.NoError(t, limit.TryAcquire("", 1))
		limit.Release("", 1)
	})
	assert.Zero(t, allocations)
}

func TestShortWorkHasRoomBeyondTheLimit(t *testing.T) {
	for _, user := range []string{"", "alice"} {
		limit := NewDividedLimit("batches", 64)
		for limit.TryAcquire(user, 1) == nil {
		}
		long := limit.InUse()
		for limit.TryAcquireShort(user, 1) == nil {
		}
		assert.Equal(t, long+long/4, limit.InUse(), "user %q", user)
	}
}
