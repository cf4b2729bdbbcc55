package node

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

// addWriter creates a user who may write all buckets, and returns the header that authenticates it.
func (a *apiTest) addWriter(name string) []string {
	user := decodeResponse[api.User](a.t, a.ok("n1", http.MethodPost, "users/"+name, `{"grants":["write *"]}`))
	return []string{"Authorization", "Bearer " + user.Password}
}

func TestUnconfirmedUsersKeepToBucketLevels(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.reprovision(a.s.hosts[0], "")
		admin := []string{"Authorization", "Bearer " + provisionedPassword("admin")}
		eve := a.addWriter("eve")
		shop := a.addWriter("shop")
		a.createBucket("cache", `{"r":1}`)
		a.createBucket("log", `{"w":1}`)
		a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
		a.ok("n1", http.MethodPut, "kv/cache/k?w=all", "1")
		a.do("drain n3")
		removed := decodeResponse[api.User](t, a.ok("n1", http.MethodDelete, "users/eve", ""))
		assert.Equal(t, []string{"n3"}, removed.Unreachable)
		a.do("split n1 n2 / n3", "start n3", "wait 15s")

		for _, r := range []changeRequest{
			{"GET", "kv/b/k?r=1", ""},
			{"GET", "kv/b/k?consistency=one&wait=1s", ""},
			{"GET", "kv/b/k?sloppy=true", ""},
			{"PUT", "kv/b/k?w=1", "2"},
			{"PUT", "kv/b/k?dw=0", "2"},
			{"DELETE", "kv/b/k?consistency=one", ""},
			{"POST", "kv/b?r=1", `[{"get":"k"}]`},
			{"POST", "kv/cache?consistency=one", `[{"get":"k"},{"put":"l","value":2}]`},
			{"GET", "kv/b?r=1&values=true", ""},
			{"GET", "kv/b?salvage=true", ""},
			{"GET", "export/b?r=1", ""},
			{"GET", "export/b?salvage=true", ""},
			{"POST", "import/b?sloppy=true", `{"key":"k","value":2}`},
			{"GET", "explain/b/k", ""},
		} {
			got := a.call("n3", r.method, r.path, r.body, eve...)
			assert.Equal(t, http.StatusServiceUnavailable, got.Status, r)
			assert.Contains(t, got.Detail, "has not confirmed its users", r)
		}

		a.ok("n3", http.MethodGet, "kv/cache/k", "", shop...)
		a.ok("n3", http.MethodGet, "kv/cache/k?consistency=one", "", shop...)
		a.ok("n3", http.MethodPost, "kv/cache?consistency=one", `[{"get":"k"}]`, shop...)
		a.ok("n3", http.MethodPut, "kv/log/k?consistency=one&dw=1", "1", shop...)
		a.ok("n3", http.MethodGet, "kv/b/k?r=1", "", admin...)

		a.do("heal", "reconnected", "wait 5s", "split n1 n2 / n3", "wait 10s")
		assert.Equal(t, http.StatusUnauthorized, a.call("n3", http.MethodGet, "kv/b/k?r=1", "", eve...).Status)
		a.ok("n3", http.MethodGet, "kv/b/k?r=1", "", shop...)
	})
}

func TestRestartWithMajorityRefusesNoLevel(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(_ *testing.T, a *apiTest) {
		shop := a.addWriter("shop")
		a.do("drain n3", "pause n2 for 1m", "start n3")
		<-a.s.hosts[2].running().Formed()
		a.ok("n3", http.MethodPut, "kv/b/k?w=1", "1", shop...)
	})
}

func TestUnconfirmedUsersDoNotStayInTheirRegion(t *testing.T) {
	withAPI(t, []string{"secret", "regions eu=2 us=1"}, func(t *testing.T, a *apiTest) {
		shop := a.addWriter("shop")
		a.createBucket("b", `{"r":"quorum","w":"quorum"}`)
		a.createBucket("near", `{"r":"local","w":"local"}`)
		a.do("drain n3", "cut-region us", "start n3", "wait 15s")
		assert.Contains(t, a.call("n3", http.MethodPut, "kv/b/k?w=local", "1", shop...).Detail, "has not confirmed its users")
		a.ok("n3", http.MethodPut, "kv/near/k?w=local", "1", shop...)
		assert.Contains(t, causesIn(a.healthSeenBy("n3")), "n3 "+api.CauseUsersUnconfirmed)

		a.do("heal", "reconnected", "wait 5s")
		assert.Empty(t, a.healthSeenBy("n3").Impairments)
	})
}
