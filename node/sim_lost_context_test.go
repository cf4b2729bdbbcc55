package node

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/race"
)

// An unacknowledged write is read at r=1, and then lost with its only replica.
func TestLostContextIsReportedUntilCollection(t *testing.T) {
	for collection, isReported := range map[string]bool{"off": true, "on": false} {
		t.Run("collection="+collection, func(t *testing.T) {
			withAPI(t, []string{"set collection=" + collection, "cluster 3"}, func(t *testing.T, a *apiTest) {
				a.ok("n1", http.MethodPut, "kv/b/k?w=all", `"old"`)
				a.do("split n1 / n2 n3")
				require.Equal(t, "unknown", a.call("n1", http.MethodPut, "kv/b/k?timeout=1s", `"new"`).Outcome)
				seen := a.ok("n1", http.MethodGet, "kv/b/k?r=1", "")
				require.Equal(t, `"new"`, seen.value())

				a.do("lose n1", "wait 30s", "heal", "start n1", "reconnected", "synced", "wait 20s")
				again := a.ok("n2", http.MethodGet, "kv/b/k?r=1", "", "Rondo-Context", seen.Context)
				assert.Equal(t, `"old"`, again.value())
				assert.Equal(t, isReported, strings.Contains(again.Body, `"lost":true`), again.Body)
			})
		})
	}
}

// The sessions are so slow that their contexts outlast the recovery and a collection.
func TestCheckerExcusesLostContexts(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	r := tryScript(t, 1, []string{
		"set collection=on", "cluster 3", "load clients=200 pace=20s keys=10 seed=1 quiet work=sessions", "wait 20s",
		"split n1 / n2 n3", "wait 10s", "lose n1", "wait 1s", "heal", "start n1", "wait 40s", "finish",
	})
	require.NoError(t, r.err)
	assert.Empty(t, r.result.Report.Violations)
	t.Logf("%d reads were excused", len(r.result.Report.PossibleLosses))
}
