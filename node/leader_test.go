package node

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/storage/vclock"
)

// addFor has one client for each of the nodes add to a key, without idempotency keys. It returns
// their results and the highest latency.
func (a *apiTest) addFor(d time.Duration, path string, nodes ...string) (*histogram, time.Duration) {
	results := &histogram{}
	slowest := make([]time.Duration, len(nodes))
	end := time.Now().Add(d)
	var adding sync.WaitGroup
	for i, node := range nodes {
		adding.Go(func() {
			for ; time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				began := time.Now()
				results.add(a.call(node, "PATCH", path, `{"n":{"$add":1}}`).summary())
				slowest[i] = max(slowest[i], time.Since(began))
			}
		})
	}
	adding.Wait()
	return results, slices.Max(slowest)
}

// The leader n1 still responds, but cannot do its work. Two of three replicas are healthy, so
// writes must be fast again after a few seconds.
func TestUnhealthyLeaderIsReplaced(t *testing.T) {
	race.SkipSlow(t)
	for name, fault := range map[string]struct {
		script []string
		nodes  []string // the nodes that clients connect to
	}{
		"300 ms slow":     {[]string{"slow n1 300ms"}, []string{"n2", "n3"}},
		"1 s slow":        {[]string{"slow n1 1s"}, []string{"n2", "n3"}},
		"one client node": {[]string{"slow n1 1s"}, []string{"n3"}},
		"cut from n2":     {[]string{"cut n1 n2"}, []string{"n1", "n2", "n3"}},
		"cut from n3":     {[]string{"cut n1 n3"}, []string{"n1", "n2", "n3"}},
		"being refilled":  {[]string{"lose n1", "set exchange=off", "start n1"}, []string{"n1", "n2", "n3"}},
	} {
		t.Run(name, func(t *testing.T) {
			withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
				path := "kv/b/" + a.keyOf("b", "n1")
				a.addFor(time.Second, path, fault.nodes...)
				a.do(fault.script...)
				a.addFor(5*time.Second, path, fault.nodes...)

				results, slowest := a.addFor(12*time.Second, path, fault.nodes...)
				results.wantOnly(t, "200")
				assert.LessOrEqual(t, slowest, 100*time.Millisecond, "the slowest of %v took %v", results, slowest)
			})
		})
	}
}

// To a slow node, all others look slow. Its clients must not make it depose a healthy leader.
func TestSlowNodeDoesNotDeposeTheLeader(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		path := "kv/b/" + a.keyOf("b", "n1")
		a.do("slow n2 500ms")
		results, _ := a.addFor(5*time.Second, path, "n1", "n2", "n3")
		results.wantOnly(t, "200")
		assert.Equal(t, "n1", a.ok("n3", "PATCH", path, `{}`).Receipt.Coordinator)
	})
}

// The leader's clock decides when a value expires, for listings as for reads.
func TestListingShowsLeasesThatAreHeld(t *testing.T) {
	race.SkipSlow(t)
	withOwnClocks(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		path := "kv/b/" + a.keyOf("b", "n1")
		a.do("clock n1 -12s")
		a.ok("n2", "PUT", path+"?ttl=10s", `"alive"`)
		a.s.delayPeers("n1", 5*time.Millisecond)
		for range 10 {
			listed := a.ok("n2", "GET", "kv/b", "")
			require.Len(t, listed.Keys, 1, "the listing is %s", listed.Body)
			a.wantValue("n2", path, `"alive"`)
		}
	})
}

func TestManyExpiredRegistersAreDeleted(t *testing.T) {
	race.SkipSlow(t)
	const keys = 500
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"consistency":"linearizable","group":"/"}`)
		for i := range keys {
			a.ok("n1", "PUT", fmt.Sprint("kv/b/group/", i, "?ttl=5s"), "1")
		}
		a.do("wait 15s")
		left := 0
		err := a.s.hosts[0].running().store.Listing().List("b", "", everyPartitionOf(a.s), 0, "", func(int, string, vclock.State) bool {
			left++
			return true
		})
		assert.NoError(t, err)
		assert.Zero(t, left, "expired values still stored, of %d", keys)
	})
}

func everyPartitionOf(s *simulation) []int {
	all := make([]int, s.partitions)
	for i := range all {
		all[i] = i
	}
	return all
}

// In a bucket with w=1, a delete would replace only what its coordinator has.
func TestDeleteByPrefixUsesQuorum(t *testing.T) {
	withAPI(t, []string{"set exchange=off hints=off", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"w":"1","dw":"1"}`)
		for i := range 20 {
			a.ok("n1", "PUT", fmt.Sprint("kv/b/", i, "?w=all"), `"old"`)
		}
		a.do("drain n3")
		for i := range 20 {
			a.ok("n1", "PUT", fmt.Sprint("kv/b/", i, "?w=quorum"), `"new"`)
		}
		a.do("start n3", "reconnected")
		deleted := a.ok("n3", "DELETE", "kv/b?all=true", "").Body
		if left := len(a.ok("n1", "GET", "kv/b", "").Keys); left > 0 {
			t.Errorf("%d keys are left after %s, want 0", left, deleted)
		}
	})
}
