package node

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/race"
)

// wantFormerMember checks that n1's only warning is about the machine with the lost disk of n3.
func (a *apiTest) wantFormerMember(state string) {
	a.t.Helper()
	old, err := a.s.host("old-n3")
	require.NoError(a.t, err)
	warnings := a.healthSeenBy("n1").Warnings
	require.Len(a.t, warnings, 1)
	assert.Equal(a.t, api.WarningFormerMember, warnings[0].Code)
	assert.Equal(a.t, []string{"n3"}, warnings[0].Nodes)
	assert.Contains(a.t, warnings[0].Message, "The old n3 at "+old.ip+":7072 "+state)
}

func TestReplacedHostReturns(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n3")
		a.settle()
		a.do("start old-n3", "wait 20s")

		_, reason := a.readiness("old-n3")
		assert.Contains(t, reason, "was replaced")
		for _, node := range []string{"n1", "old-n3"} {
			assert.Contains(t, a.call(node, http.MethodGet, "node?node=n3", "").Body, `"id":"`+a.s.hosts[2].id, node)
		}
		a.wantFormerMember("has been replaced")

		a.do("crash n3", "wait 25s")
		assert.Equal(t, "node n3 is down", a.call("n1", http.MethodGet, "node?node=n3", "").Detail)
		a.do("start n3", "crash old-n3", "wait 25s")
		assert.Empty(t, a.healthSeenBy("n1").Warnings)
	})
}

func TestHealthMentionsRunningFencedNode(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n2 n3")
		a.rebuild("n1")
		a.wantHealthyWithoutWarnings()

		a.do("start old-n3")
		for range 4 {
			a.do("wait 40s")
			a.wantFormerMember("is fenced")
		}
		a.do("crash old-n3", "wait 61s")
		assert.Empty(t, a.healthSeenBy("n1").Warnings)
	})
}

// To the leftover n4, the healthy nodes of the new cluster look like dead members.
func TestNoAdviceToWipeDuringRingConflict(t *testing.T) {
	race.SkipSlow(t)
	setup := []string{"deploy join=all eu=3 spare=eu", "start n4", "audit", "put n1 k old w=all"}
	withAPI(t, setup, func(t *testing.T, a *apiTest) {
		a.do("found-again", "put n1 k restored w=all", "start n4", "wait 25s")
		for source, advice := range map[string]string{
			"health":  a.healthMessage("n4"),
			"preview": strings.Join(a.previewRebuild("n4").Refused, "; "),
		} {
			assert.Contains(t, advice, "first resolve the ring conflict", source)
			assert.NotContains(t, advice, "empty", source)
		}
	})
}

// As in the Compose procedures, only the first start names the founders.
func TestFoundersWithoutVolumesWaitForSurvivors(t *testing.T) {
	race.SkipSlow(t)
	setup := []string{"cluster 3 spare=2", "start n4 n5", "settled n1 n2 n3 n4 n5"}
	withAPI(t, setup, func(t *testing.T, a *apiTest) {
		path := "kv/b/" + a.keyOf("b", "n4")
		a.ok("n1", http.MethodPut, path+"?w=all&dw=all", "1")
		a.s.withClusterLocked(func() { a.s.founders = nil })

		a.do("power n4 n5")
		a.loseVolumes("n1 n2 n3")
		require.Equal(t, http.StatusServiceUnavailable, a.call("n1", http.MethodGet, path, "").Status)
		_, reason := a.readiness("n1")
		assert.Contains(t, reason, "If any node still has its data, start that node")

		a.do("start n4 n5", "wait 25s")
		a.rebuild("n4")
		a.wantValue("n1", path, "1")
	})
}
