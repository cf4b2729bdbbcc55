package node

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// Whatever goes wrong, logs, errors and metrics use the operator's words.
func TestMessagesOfABadHour(t *testing.T) {
	withAPI(t, []string{"cluster 3", "puts n1 k 20 v"}, func(t *testing.T, a *apiTest) {
		var ids, shown []string
		observe := func(script ...string) {
			a.do(script...)
			a.s.withClusterLocked(func() {
				for _, h := range a.s.hosts {
					ids = append(ids, string(h.id))
				}
			})
			shown = append(shown,
				a.call("n1", http.MethodPut, "kv/b/k?w=all&timeout=1s", "1").Body,
				a.call("n1", http.MethodPost, "cluster/ring?timeout=1s", `{"add":["n3"],"dry_run":true}`).Body,
				a.call("n1", http.MethodPut, "buckets/other?timeout=1s", `{"r":1}`).Body,
			)
			for _, path := range []string{"node", "node?node=n3", "cluster", "cluster/health", "cluster/ring", "events", "history?span=1s", "tombstones", "explain/b/k"} {
				shown = append(shown, a.call("n1", http.MethodGet, path, "").Body)
			}
			scrape := a.callPath("n1", http.MethodGet, "/metrics", "")
			require.Equal(t, http.StatusOK, scrape.Status, scrape.Body)
			assert.Contains(t, scrape.Body, `rondo_peer_failed_calls_total{peer="n2"}`)
			shown = append(shown, scrape.Body)
		}
		observe("closed n3 for 20s", "wait 5s")
		observe("wait 20s", "crash n2 n3")
		observe("wait 20s")
		observe("start n2", "start n3", "wait 10s", "lose n2 for 1s", "wait 20s")
		observe("wipe n3 for 1s", "wait 15s")
		observe("wait 1m", "settled n1 n2 n3")

		log := a.s.log.String()
		anyID := regexp.MustCompile(strings.Join(slices.Compact(slices.Sorted(slices.Values(ids))), "|"))
		// A node that has started empty may be dialed before gossip has told either side the other's name.
		const refusedHandshake = `node \S+ refuses node [^"]*`
		intended := regexp.MustCompile(`"(node_)?id": ?"\w+"|rondo_\w+_info\{.*|msg="node is up".*|` + refusedHandshake)
		for line := range strings.Lines(strings.Join(append(shown, log), "\n")) {
			assert.NotRegexp(t, anyID, intended.ReplaceAllString(line, ""))
		}
		assert.Empty(t, regexp.MustCompile(`(?i).*(incarnation|paxos|replica group| groups=).*`).FindAllString(log, -1))
		assert.Contains(t, log, "version="+Version())
		assert.Regexp(t, `(?s)the node is ready" \w+=n1.*the node is not ready" \w+=n1.*the node is ready" \w+=n1`, log)
	})
}

func TestPlannedRestartDoesNotWarnOfRemoval(t *testing.T) {
	withAPI(t, []string{"cluster 3", "drain n3", "wait 2m"}, func(t *testing.T, a *apiTest) {
		assert.NotContains(t, a.s.log.String(), "removed automatically")
		a.do("wait 5m")
		assert.Contains(t, a.s.log.String(), "removed automatically")
	})
}

func TestErrorsOfNewcomers(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		assert.Contains(t, a.call("n1", http.MethodPut, "kv/foo", "1").Detail, "the key is missing")
		assert.Contains(t, a.callPath("n1", http.MethodGet, "/health", "").Detail, "GET /readyz")

		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		refusal := a.call("n1", http.MethodGet, "kv/b?by=email", "").Detail
		advice := regexp.MustCompile(`(\w+) /v1/(\S+) (\{\S+\})`).FindStringSubmatch(strings.ReplaceAll(refusal, "BUCKET", "b"))
		require.NotNil(t, advice, refusal)
		a.ok("n1", advice[1], advice[2], advice[3])
	})
}

// An outage lasts until the member is replaced, and the sums from before it lack that member's share.
func TestHistoryOfAReplacement(t *testing.T) {
	withAPI(t, []string{"cluster 3", "wait 10s"}, func(t *testing.T, a *apiTest) {
		events := func() api.Events {
			out := decodeResponse[api.Events](t, a.ok("n1", http.MethodGet, "events", ""))
			require.Len(t, out.Incidents, 1)
			return out
		}
		points := func(query string) []api.HistoryPoint {
			return decodeResponse[api.History](t, a.ok("n1", http.MethodGet, "history"+query, "")).Points
		}
		assert.False(t, points("")[5].Incomplete)

		a.do("wipe n3 for 20s", "wait 15s")
		assert.Zero(t, events().Incidents[0].End)

		a.do("wait 3m", "settled n1 n2 n3")
		after := events()
		replaced := slices.IndexFunc(after.Events, func(e api.Event) bool { return slices.Contains(e.Removed, "n3") })
		require.NotEqual(t, -1, replaced)
		assert.Equal(t, after.Events[replaced].At, after.Incidents[0].End)

		assert.True(t, points("")[5].Incomplete)
		assert.False(t, points("?node=n1")[5].Incomplete)
		assert.False(t, points("?span=1s")[0].Incomplete)
		minutes := points("?step=minute")
		assert.True(t, minutes[0].Incomplete)
		assert.False(t, minutes[len(minutes)-1].Incomplete)
	})
}
