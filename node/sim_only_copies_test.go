package node

import (
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

// withOnlyCopiesOnFallbacks runs a test while n1 and n4 are cut off, and hold the only copies of some keys
// of the sloppy bucket b. They share no partition, so the rules about owners allow removing both.
func withOnlyCopiesOnFallbacks(t *testing.T, test func(a *apiTest, keys []string)) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 7"}, func(t *testing.T, a *apiTest) {
		a.change("set n1 zone=a n4 zone=a n2 zone=b n3 zone=c n5 zone=d n6 zone=e n7 zone=f")
		a.createBucket("b", `{"sloppy":true}`)
		keys := slices.DeleteFunc(numberedKeys(100), func(key string) bool {
			owners := a.owners("b", key)
			return slices.Contains(owners, "n1") || slices.Contains(owners, "n4")
		})
		require.NotEmpty(t, keys)
		a.do("split n1 n4 / n2 n3 n5 n6 n7", "wait 30s")
		a.okForKeys(keys, "n1", http.MethodPut, "kv/b/%s", "1")
		test(a, keys)
	})
}

func TestOnlyCopiesPreventStopAndLeave(t *testing.T) {
	withOnlyCopiesOnFallbacks(t, func(a *apiTest, keys []string) {
		a.do("hints pause", "heal", "reconnected")
		for _, node := range []string{"n1", "n4"} {
			response := a.call("n2", http.MethodGet, "cluster/safe-to-stop?node="+node, "")
			assert.Equal(a.t, http.StatusConflict, response.Status)
			assert.Contains(a.t, response.Body, "possibly the only replicas")
		}
		a.want("remove n1 n4", "agreed")
		a.do("wait 30s")
		a.wantPage("n2", "/v1/cluster/ring", "hinted object")

		a.do("hints resume")
		a.settle()
		a.do("crash n1 n4")
		for _, key := range keys {
			a.wantValue("n2", "kv/b/"+key+"?sloppy=false", "1")
		}
	})
}

func TestOnlyCopiesPreventRemoval(t *testing.T) {
	withOnlyCopiesOnFallbacks(t, func(a *apiTest, keys []string) {
		refusal := a.wantRingResponse("n2", `{"remove":["n1","n4"]}`, http.StatusConflict)
		assert.Contains(a.t, refusal, "acknowledged writes may exist only on n1 and n4")

		// One copy is enough, even if the coordinator never returns.
		a.do("crash n1", "heal", "wait 30s")
		a.ok("n2", http.MethodDelete, "kv/b/"+keys[0]+"?w=all", "")
		for _, owner := range a.owners("b", keys[0]) {
			a.wantPage(owner, "/v1/tombstones", "n1 is dead and may hold sloppy writes")
			a.wantPage(owner, "/metrics", `rondo_tombstones_blocked{member="n1"} 1`)
		}
		a.change("remove n1")
		for _, key := range keys[1:] {
			a.wantValue("n2", "kv/b/"+key+"?sloppy=false", "1")
		}
	})
}

// Only clusters of 20 or more members remove two of them at once.
func TestLargeSloppyQuorumIsNotRemoved(t *testing.T) {
	effort.Require(t, effort.Full)
	inClusterOf(t, 21, func(t *testing.T, c *large) {
		c.lose(c.hosts[17], c.hosts[20])
		c.awaitAnswer(c.hosts[0], "/v1/cluster/health", "Writes with sloppy=true that only they hold")
		status, answer := c.ask("PUT", "/v1/buckets/b", `{"sloppy":true}`)
		require.Equal(t, http.StatusOK, status, answer)
		c.checkNoRemoval("bucket b uses sloppy quorums")
	}, withAutoRemove, inThreeZones)
}
