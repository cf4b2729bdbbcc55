package client

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// regionNode is a node that counts the requests that it serves.
type regionNode struct {
	region                  string
	hangs, fenced, noQuorum atomic.Bool
	served                  atomic.Int64
}

func (n *regionNode) serve(w http.ResponseWriter, r *http.Request) {
	switch {
	case n.hangs.Load():
		<-r.Context().Done()
	case r.URL.Path == "/readyz" && n.fenced.Load():
		respond(503, `{"code":"not_ready"}`)(w, r)
	case r.URL.Path == "/readyz":
		fmt.Fprintf(w, `{"status":"ready","region":%q}`, n.region)
	case n.noQuorum.Load():
		respond(503, problemNotApplied)(w, r)
	default:
		n.served.Add(1)
		respond(200, `{}`)(w, r)
	}
}

// inRegion returns a client that prefers a region, and would otherwise start at the first node.
func inRegion(t *testing.T, region string, nodes ...*regionNode) *Client {
	t.Helper()
	var handlers []http.HandlerFunc
	for _, n := range nodes {
		handlers = append(handlers, n.serve)
	}
	c := cluster(t, handlers...)
	c.locator = newRegionLocator(region, len(nodes))
	return c
}

func TestRegionIsPreferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us1, eu1, us2, eu2 := &regionNode{region: "us"}, &regionNode{region: "eu"}, &regionNode{region: "us"}, &regionNode{region: "eu"}
		c := inRegion(t, "eu", us1, eu1, us2, eu2)
		// read checks that a read is served in a region without waiting for an unresponsive node.
		read := func(what, region string) {
			t.Helper()
			before := eu1.served.Load() + eu2.served.Load()
			began := time.Now()
			require.NoError(t, get(t.Context(), c), what)
			inEU := eu1.served.Load()+eu2.served.Load() > before
			assert.Equal(t, region == "eu", inEU, "%s: whether eu served the request", what)
			assert.Zero(t, time.Since(began), what)
			synctest.Wait()
		}
		// notice lets the client find out what has changed.
		notice := func() {
			t.Helper()
			time.Sleep(probeInterval)
			require.NoError(t, get(t.Context(), c))
			time.Sleep(2 * probeTimeout)
		}

		us1.hangs.Store(true)
		read("the first request", "eu")
		us1.hangs.Store(false)

		eu1.noQuorum.Store(true)
		read("one node fails", "eu")
		eu2.noQuorum.Store(true)
		read("both nodes fail", "us")
		eu1.noQuorum.Store(false)
		eu2.noQuorum.Store(false)
		read("the request after that", "eu")

		eu1.hangs.Store(true)
		eu2.hangs.Store(true)
		notice()
		for range 20 {
			read("the region is unreachable", "us")
			time.Sleep(probeInterval)
		}
		eu2.hangs.Store(false)
		notice()
		read("one node is back", "eu")

		eu2.fenced.Store(true)
		notice()
		read("it is fenced, and would still serve reads", "us")
	})
}

func TestUnknownRegionIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us1, us2 := &regionNode{region: "us"}, &regionNode{region: "us"}
		var e *Error
		err := get(t.Context(), inRegion(t, "ue", us1, us2))
		require.ErrorAs(t, err, &e)
		assert.Equal(t, api.CodeInvalidArgument, e.Code)
		us2.hangs.Store(true)
		assert.NoError(t, get(t.Context(), inRegion(t, "eu", us1, us2)), "the node that does not answer may be in the region")
	})
}
