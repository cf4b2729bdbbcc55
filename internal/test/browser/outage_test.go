package browser

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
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
	overrides.Store("/v1/events", api.Events{Events: []api.Event{delivered(at, 485, "n1", "n3")}})
	b := open(t, overridingProxy(t, cluster(t, 1, nil)[0].URL(), &overrides)+"/#/events")
	b.shows("delivered 485 missed writes")

	// n1 reports only its own share of that event, and another event.
	overrides.Store("/v1/events", api.Events{
		Events:      []api.Event{delivered(at.Add(9*time.Second), 15, "n1"), delivered(at.Add(time.Second), 386, "n1")},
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
