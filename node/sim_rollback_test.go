package node

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// The tests in this file roll volumes back in ways that no node notices at its start.

func TestFeedIsResetAfterAllVolumesAreRolledBack(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		for _, query := range []string{"", "&prefix=k"} {
			t.Run(fmt.Sprint(nodes, query), func(t *testing.T) {
				withAPI(t, []string{fmt.Sprint("cluster ", nodes)}, func(t *testing.T, a *apiTest) {
					a.createBucket("b", keepChanges)
					ahead := newFeedConsumer(a, query)
					ahead.writeKeys("n1", "kept", "w=all")
					ahead.wantKeys("n1", "kept", 1)
					intact := *ahead
					a.do("snapshot all")
					ahead.writeKeys("n1", "killed", "w=all")
					ahead.wantKeys("n1", "killed", 1)

					a.do("crash all", "revert all", "start "+strings.Join(nodeNames(nodes), " "), "wait 10s")
					waiting := intact
					waiting.lines("n1", "1ms") // the node's shared tail begins here, and will span the lost position
					ahead.writeKeys("n1", "knew", "w=all")

					ahead.wantReset("n1", api.ResetChangesLost)
					ahead.wantReset("n1", "")
					intact.wantKeys("n1", "knew", 1)
				})
			})
		}
	}
}

func TestCoordinatorWithOutdatedLastWriteWinsKeepsSiblings(t *testing.T) {
	withBucket(t, `{"resolve":"lww"}`, func(t *testing.T, a *apiTest) {
		a.do("snapshot n1")
		a.ok("n2", http.MethodPatch, "buckets/b", `{"resolve":"siblings"}`)
		a.do("wait 2s", "crash n1", "revert n1", "wait 10s")
		a.ok("n2", http.MethodPut, "kv/b/k", "1", "Rondo-Context", "none")
		a.ok("n3", http.MethodPut, "kv/b/k", "2", "Rondo-Context", "none")

		// n1 receives its hints, but cannot ask for the settings.
		a.do("closed n2", "closed n3", "wait 5s", "start n1", "wait 20s")
		require.Contains(t, a.ok("n1", http.MethodGet, "buckets/b", "").Body, `"lww"`)
		a.wantValue("n1", "kv/b/k?r=1", "2")
		a.ok("n1", http.MethodPut, "kv/b/k?w=1", "3", "Rondo-Context", "none")
		a.wantValue("n1", "kv/b/k?r=1", "3")

		a.do("heal", "wait 30s")
		assert.Len(t, a.ok("n2", http.MethodGet, "kv/b/k?r=all", "").Values, 3)
	})
}

func TestHealthReportsMembersWithDifferentSettings(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		health := func(node string) string { return a.ok(node, http.MethodGet, "cluster/health", "").Body }
		a.do("snapshot n1", "crash n3", "wait 15s")
		a.createBucket("first", `{"ttl":"1h"}`)
		a.do("crash n1 n2", "revert n1", "start n1 n3", "wait 20s")
		a.createBucket("second", `{"ttl":"2h"}`)
		a.do("start n2", "wait 20s")
		for _, node := range nodeNames(3) {
			assert.Contains(t, health(node), api.WarningRingConflict, node)
		}

		// The warning advises repeating the changes that a node lacks.
		a.createBucket("first", `{"ttl":"1h"}`)
		a.do("wait 5s")
		a.createBucket("second", `{"ttl":"2h"}`)
		for _, node := range nodeNames(3) {
			assert.NotContains(t, health(node), api.WarningRingConflict, node)
			assert.Contains(t, a.ok(node, http.MethodGet, "buckets/first", "").Body, `"1h`, node)
			assert.Contains(t, a.ok(node, http.MethodGet, "buckets/second", "").Body, `"2h`, node)
		}
	})
}
