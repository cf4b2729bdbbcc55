package node

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// addUser creates a user with one grant, and returns its Authorization header as a name and a value.
func (a *apiTest) addUser(name, grant string) []string {
	a.t.Helper()
	var user api.User
	response := a.ok("n1", http.MethodPost, "users/"+name, `{"grants":["`+grant+`"]}`)
	require.NoError(a.t, json.Unmarshal([]byte(response.Body), &user))
	return []string{"Authorization", "Bearer " + user.Password}
}

func TestRelayReachesTheNamedNode(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		for _, h := range a.s.hosts {
			for _, name := range []string{h.name, string(h.id)} {
				assert.Contains(t, a.ok("n1", http.MethodGet, "node?node="+name, "").Body, `"id":"`+string(h.id))
			}
		}
		for path, want := range map[string]string{
			"/v1/node?node=n2&pretty":   `"name": "n2"`,
			"/v1/node?node=n2&merkel=1": "unknown parameter",
			"/v1/node?node=n2&node=n3":  "given twice",
			"/v1/node?node=":            "is empty",
			"/v1/node?node=n9":          "node_not_found",
			"/v1/buckets?node=n2":       "without_settings",
			"/readyz?node=n2":           `"ready"`,
			"/metrics?node=n2":          "rondo_disk_full",
			"/debug/pprof/heap?node=n2": "require admin credentials",
		} {
			assert.Contains(t, a.callPath("n1", http.MethodGet, path, "").Body, want, path)
		}
		assert.Contains(t, a.ok("n1", http.MethodPost, "repair?node=n2", "").Body, `"done":true,"ok":true`)

		a.do("pause n3 for 60s")
		assert.Equal(t, "503 node_unreachable unknown", a.call("n1", http.MethodPost, "repair?node=n3", "").summary())
		a.do("wait 40s")
		assert.Equal(t, "503 node_unreachable not_applied", a.call("n1", http.MethodPost, "repair?node=n3", "").summary())
	})
}

func TestRelayActsAsTheCaller(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		reader := a.addUser("reader", "read carts")
		observer := a.addUser("observer", "observe")
		operator := a.addUser("operator", "admin")
		const pause = `{"paused":true}`

		for _, path := range []string{"/v1/node?node=n2", "/v1/node?node=n9", "/readyz?node=n2", "/v1/buckets?node=n2"} {
			assert.Equal(t, http.StatusForbidden, a.callPath("n1", http.MethodGet, path, "", reader...).Status, path)
		}
		a.ok("n1", http.MethodGet, "hints?node=n2", "", observer...)
		assert.Equal(t, http.StatusForbidden, a.call("n1", http.MethodPost, "hints?node=n2", pause, observer...).Status)
		assert.Equal(t, http.StatusOK, a.callPath("n1", http.MethodGet, "/debug/pprof/threadcreate?node=n2", "", operator...).Status)

		a.ok("n1", http.MethodPost, "hints?node=n2", pause, operator...)
		for _, h := range a.s.hosts {
			assert.Equal(t, h.name == "n2", h.running().Hints().Paused, "hints are paused on %s", h.name)
		}
		a.call("n1", http.MethodPost, "node?node=n2", `{"accept_loss":"none"}`, operator...)
		a.do("wait 1s")
		log := a.s.log.String()
		assert.Regexp(t, `node=n1 .*user=operator .*"POST /v1/hints\?node=n2".* outcome=ok`, log)
		assert.Regexp(t, `node=n2 .*user=operator .*"POST /v1/hints".* outcome=ok`, log)
		assert.Regexp(t, `node=n1 .*"POST /v1/node\?node=n2".* outcome=invalid_argument`, log)
	})
}
