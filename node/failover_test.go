package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/race"
)

// mixedLoad has a client read and write until the returned function is called. It counts the results
// of the requests that begin after the warm-up.
func (a *apiTest) mixedLoad(c *client.Client, warmUp time.Duration) (stop func() *histogram) {
	ctx := context.Background()
	requests := []func(key string) error{
		func(key string) error { _, err := c.Get(ctx, "plain", key); return err },
		func(key string) error { _, err := c.Put(ctx, "plain", key, []byte("1")); return err },
		func(key string) error { _, err := c.Patch(ctx, "merge", key, []byte(takeOne)); return err },
		func(key string) error { _, err := c.Put(ctx, "b", key, []byte("{}")); return err },
		func(key string) error {
			_, err := c.With(client.Options{Once: true}).Patch(ctx, "b", key, []byte(takeOne))
			return err
		},
	}
	results := &histogram{}
	counted := time.Now().Add(warmUp)
	stopped := make(chan struct{})
	var working sync.WaitGroup
	for _, request := range requests {
		working.Go(func() {
			for i := 0; ; i++ {
				began := time.Now()
				err := request(fmt.Sprint("k", i%20))
				if !began.Before(counted) {
					results.add(summaryOf(err))
				}
				select {
				case <-stopped:
					return
				case <-time.After(100 * time.Millisecond):
				}
			}
		})
	}
	return func() *histogram {
		close(stopped)
		working.Wait()
		return results
	}
}

func TestClientFailsOver(t *testing.T) {
	for _, fault := range []string{"split n1 / n2 n3", "isolate n1", "pause n1", "slow n1 1s"} {
		t.Run(fault, func(t *testing.T) {
			withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
				a.createBucket("merge", mergeSettings)
				c := a.client().Prefer(0)
				lock, err := c.With(client.Options{TTL: 12 * time.Second}).Lock(context.Background(), "b", a.lockKeyOf("n1"), []byte("1"))
				require.NoError(t, err)
				stop := a.mixedLoad(c, 6*time.Second)
				a.do("wait 1s", fault, "wait 18s")
				results := stop()

				total := 0
				for _, count := range results.counts {
					total += count
				}
				assert.GreaterOrEqual(t, total, 300, "from 5 s after the fault")
				assert.GreaterOrEqual(t, results.counts["200"]*100, total*99, "from 5 s after the fault")
				if err := lock.Unlock(); err != nil {
					t.Errorf("unlock: %v: %v", err, context.Cause(lock.Context()))
				}
			})
		})
	}
}

func TestRollingRestartFailsNoRequest(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		a.createBucket("merge", mergeSettings)
		stop := a.mixedLoad(a.client().Prefer(0), 0)
		for _, h := range a.s.hosts {
			time.Sleep(time.Second)
			h.node.Drain()
			if r := a.call(h.name, "GET", "kv/plain/k0", ""); !r.Close {
				t.Errorf("a draining node keeps the connection open: %v", r.Header)
			}
			a.do("wait 500ms", "drain "+h.name, "wait 500ms", "start "+h.name, "reconnected")
		}
		stop().wantOnly(t, "200")
	})
}

func TestLockContextLimitsOnlyTheWait(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		take := func(patience time.Duration) (*client.Lock, error) {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			return a.client().With(client.Options{TTL: 3 * time.Second}).Lock(ctx, "b", "report", []byte("1"))
		}
		first, err := take(time.Second)
		require.NoError(t, err)
		if second, err := take(8 * time.Second); err == nil {
			t.Error("a second program has the lock")
			_ = second.Unlock()
		}
		assert.NoError(t, first.Unlock())
	})
}

func TestLockWaitsThroughAnOutage(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		a.do("crash all for 10s")
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		lock, err := a.client().Lock(ctx, "b", "report", []byte("1"))
		require.NoError(t, err)
		assert.NoError(t, lock.Unlock())
	})
}

// Four programs take a lock again as soon as they have released it.
func TestLockDoesNotStarveWaiters(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
		defer cancel()
		longest := make([]time.Duration, 4)
		var programs sync.WaitGroup
		for i := range longest {
			c := a.client()
			programs.Go(func() {
				for ctx.Err() == nil {
					began := time.Now()
					lock, err := c.Lock(ctx, "b", "printer", []byte("1"))
					longest[i] = max(longest[i], time.Since(began))
					if err != nil {
						return
					}
					time.Sleep(100 * time.Millisecond)
					assert.NoError(t, lock.Unlock())
				}
			})
		}
		programs.Wait()
		assert.LessOrEqual(t, slices.Max(longest), 5*time.Second, "the longest waits were %v", longest)
	})
}

// lockKeyOf returns a key of bucket "b" whose first owner is this node, and which mixedLoad does
// not use.
func (a *apiTest) lockKeyOf(node string) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint("lock", i); a.owners("b", key)[0] == node {
			return key
		}
	}
}
