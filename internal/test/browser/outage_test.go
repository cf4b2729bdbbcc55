package browser

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/poll"
)

// No page looks healthy after the node that serves the console has frozen or died.
func TestLostContact(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, 2, nil)
	b := open(t, nodes[0].URL(), "net::ERR_", "status of 503", "status of 504")
	pages := map[string]string{"#/": "Requests per second", "#/events": "problems only", "#/nodes/n1": "Gossip"}
	visitAll := func(check func(hash string)) {
		for hash, text := range pages {
			b.visit(hash)
			b.shows(text)
			check(hash)
		}
	}
	visitAll(func(string) { b.showsHealth("Healthy") }) // loads their modules
	nothingIsGreen := func(hash string) {
		b.showsHealth("Unknown")
		assert.Empty(t, eval[[]string](b, "[...document.querySelectorAll('.good')].map((e) => e.outerHTML)"), hash)
	}

	require.NoError(t, nodes[0].Pause())
	b.shows("the node does not respond")
	visitAll(nothingIsGreen)
	require.NoError(t, nodes[0].Resume())
	b.showsHealth("Healthy")

	require.NoError(t, nodes[0].Kill())
	b.shows("the node is unreachable")
	visitAll(nothingIsGreen)
	b.visit("#/")
	assert.Equal(t, nodes[1].URL()+"/#/", eval[string](b, "document.querySelector('.bar a').href"))
	b.inspect("lost-contact")
}

// With two of three nodes down, the pages say what is affected, and still show the surviving replica.
func TestWithoutQuorum(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, 3, nil)
	node := nodes[0].URL()
	request(t, "PUT", node+"/v1/kv/carts/alice?w=all&timeout=30s", `"darjeeling"`)
	require.NoError(t, nodes[1].Kill())
	require.NoError(t, nodes[2].Kill())

	b := open(t, node+"/#/data/carts/alice", "status of 503", "status of 504")
	b.shows("A single replica may lack acknowledged writes")
	b.shows("darjeeling")
	b.showsHealth("Unavailable")
	b.lacks("Edit", "Delete")
	b.inspect("key-without-quorum")

	b.fill("Read consistency", "one")
	b.shows("Stored value")
	b.shows("/v1/kv/carts/alice?r=one")
	b.inspect("key-at-one")
	b.press("Delete")
	b.answer("Delete")
	b.shows("Nothing was changed")

	b.visit("#/data/carts")
	b.fill("Read consistency", "one")
	b.shows("darjeeling")
	b.inspect("keys-at-one")
	b.press("alice")
	b.shows("A read at r=one may miss recent writes.")

	b.visit("#/data")
	b.shows("Without n2 and n3, keys and sizes are extrapolated")
	b.inspect("buckets-without-quorum")
	b.visit("#/ring")
	b.shows("bring back or remove n2 and n3 first")
	b.visit("#/nodes/n1")
	b.matches(`n2\s+dead\s+–`)
	b.openNode("n2")
	b.shows("unreachable")
	b.inspect("node-down")
}

// A crash is an incident even if no node was left to see it.
func TestCrashOfAllNodes(t *testing.T) {
	t.Parallel()
	node := cluster(t, 1, nil)[0]
	require.Eventually(t, func() bool {
		info, err := os.Stat(filepath.Join(node.Data, "events.jsonl"))
		return err == nil && info.Size() > 0
	}, time.Minute, 50*time.Millisecond)
	require.NoError(t, node.Kill())
	require.NoError(t, node.Start())
	require.Eventually(t, func() bool {
		response, err := http.Get(node.URL() + "/readyz")
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}, time.Minute, 50*time.Millisecond)

	b := open(t, node.URL()+"/#/events")
	b.shows("All problems are resolved.")
	b.shows("n1 restarted after a crash.")
}

// An operator can log in to the last node, through a proxy that hides the addresses of the others.
func TestSurvivorBehindAProxy(t *testing.T) {
	t.Parallel()
	secretFile := filepath.Join(t.TempDir(), "secret")
	nodes := cluster(t, 3, func(all []*proc.Process) {
		require.NoError(t, proc.Secure(all, secretFile))
		all[0].Env = append(all[0].Env, "RONDO_CAHCE=hunter2")
	})
	clusterSecret, err := secret.Open(secretFile, nil)
	require.NoError(t, err)
	node := strings.Replace(nodes[0].URL(), "https:", "http:", 1) // allowed on loopback
	proxy := overridingProxy(t, node, &sync.Map{})
	c := &console{tab: open(t, proxy, "status of 401", "status of 502", "net::ERR_"), node: node, adminPassword: clusterSecret.AdminPassword()}
	password := c.addUser("ops", "admin")

	require.NoError(t, proc.KillAll(nodes[1:]))
	poll.Until(t, "the survivor is not ready", time.Minute, 200*time.Millisecond, func() error {
		response, err := http.Get(node + "/readyz")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		return poll.Equal(http.StatusServiceUnavailable, response.StatusCode)
	})
	c.logIn("ops", password)
	c.shows("n2 and n3 are down")
	c.until("document.querySelector('.ring svg')?.textContent.includes('1 / 3')")
	c.shows("On n1: the unknown setting RONDO_CAHCE (did you mean RONDO_CACHE?)")
	c.lacks("hunter2")
	c.inspect("survivor")

	require.NoError(t, nodes[0].Kill())
	c.shows("Retrying.")
	c.lacks("Every node serves this console")
}

// The summary and the member list are separate responses, and a node may fail between them.
func TestPagesFollowTheHealthSummary(t *testing.T) {
	t.Parallel()
	var overrides sync.Map
	overrides.Store("/v1/cluster/health", api.ClusterHealth{
		Status: "degraded", Message: "Degraded: n2 is down. Start it.", Up: 1, Members: 2, Down: []string{"n2"}, Warnings: []api.Warning{},
	})
	b := open(t, overridingProxy(t, cluster(t, 2, nil)[0].URL(), &overrides))
	b.shows("Start it.")
	b.until("document.querySelector('.ring svg')?.textContent.includes('1 / 2')")
	b.shows("unreachable")
}

// overridingProxy serves a node, but responds with the document that overrides has for a path, if any.
func overridingProxy(t *testing.T, node string, overrides *sync.Map) string {
	target, err := url.Parse(node)
	require.NoError(t, err)
	forward := httputil.NewSingleHostReverseProxy(target)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if document, ok := overrides.Load(r.URL.Path); ok {
			_ = json.NewEncoder(w).Encode(document) // the browser may be gone
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// An event keeps its count when one of the nodes that have contributed to it goes down.
func TestPastEventsDoNotChange(t *testing.T) {
	t.Parallel()
	at := time.Now().Add(-time.Hour)
	delivered := func(at time.Time, count int64, witnesses ...string) api.Event {
		return api.Event{At: at, Kind: "writes_delivered", Node: "n2", Count: count, Text: fmt.Sprint(count, " writes"), SeenBy: witnesses}
	}
	var overrides sync.Map
	overrides.Store("/v1/events", api.Events{Incidents: []api.Incident{}, Events: []api.Event{delivered(at, 485, "n1", "n3")}})
	b := open(t, overridingProxy(t, cluster(t, 1, nil)[0].URL(), &overrides)+"/#/events")
	b.shows("delivered 485 missed writes")

	// n1 reports only its own share of that event, and another event.
	overrides.Store("/v1/events", api.Events{
		Events:      []api.Event{delivered(at.Add(9*time.Second), 15, "n1"), delivered(at.Add(time.Second), 386, "n1")},
		Incidents:   []api.Incident{},
		Unreachable: map[string]string{"n3": "it is down"},
	})
	b.refresh()
	b.shows("delivered 500 missed writes. These totals may lack what n3 counted.")
}

// A real lock does not last long enough to look at, so this adds one to a real explanation.
func TestLockedKey(t *testing.T) {
	t.Parallel()
	node := cluster(t, 1, nil)[0].URL()
	request(t, "PUT", node+"/v1/buckets/ledger", `{"consistency":"linearizable"}`)
	request(t, "PUT", node+"/v1/kv/ledger/alice", "100")
	var explanation api.Explanation
	require.NoError(t, json.Unmarshal([]byte(request(t, "GET", node+"/v1/explain/ledger/alice", "")), &explanation))
	explanation.Replicas[0].Lock = &api.TxnLock{Transaction: "7f3a", Since: time.Now()}
	var overrides sync.Map
	overrides.Store("/v1/explain/ledger/alice", explanation)

	b := open(t, overridingProxy(t, node, &overrides)+"/#/data/ledger/alice")
	b.shows("Locked by transaction 7f3a")
	b.inspect("key-locked")
}
