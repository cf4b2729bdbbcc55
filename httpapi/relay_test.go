package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/httpapi/relay"
	"github.com/rondodb/rondo/peer/rpc"
)

// No route ignores the parameter, which would make one node's response look like another's.
func TestEveryRouteHonorsOrRefusesNodeParameter(t *testing.T) {
	url, s := serve(t, newReplica(t), func(*Config) {})
	for _, route := range s.routes() {
		if route.pattern == "/v1/history" || route.pattern == "/v1/cluster/safe-to-stop" {
			continue // they have their own parameter of this name
		}
		path := strings.NewReplacer("{", "", "}", "", "*", "k").Replace(route.pattern)
		response, body := fetch(t, route.method, url+path+"?node=n9", "")
		if route.isAboutOneNode() {
			assert.Contains(t, body, "node_not_found", "%s %s", route.method, path)
		} else {
			assert.Equal(t, http.StatusBadRequest, response.StatusCode, "%s %s", route.method, path)
		}
	}
}

// The relaying node may allow anonymous clients, while this one does not.
func TestRelayedAnonymousRequestNeedsAuthentication(t *testing.T) {
	_, s := serve(t, newReplica(t), func(c *Config) { c.Anonymous = 0 })
	for path, want := range map[string]int{"/v1/buckets": http.StatusUnauthorized, "/livez": http.StatusOK} {
		response := httptest.NewRecorder()
		_, err := s.serveRelayed(t.Context(), response, &relay.Request{Method: http.MethodGet, URI: path + "?node=n1"})
		require.NoError(t, err)
		assert.Equal(t, want, response.Code, path)
	}
}

func TestFindNodeWithSharedName(t *testing.T) {
	nodes := []rpc.Node{{ID: "old", Name: "n1"}, {ID: "new", Name: "n1", Alive: true}}
	found, err := findNode(nodes, "n1")
	assert.NoError(t, err)
	assert.Equal(t, nodes[1], found)

	nodes[0].Alive = true
	_, err = findNode(nodes, "n1")
	assert.ErrorContains(t, err, "use one of the IDs")
}
