package node

import (
	"bytes"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/ring"
)

// useOlderBuild makes a node find the format of a later release in all bucket settings and user lists that
// contain the name "future".
func useOlderBuild(c *Config) {
	adjust := c.machine.adjust
	c.machine.adjust = func(part any) {
		adjust(part)
		config, isGossip := part.(*gossip.Config)
		if !isGossip {
			return
		}
		prepare := config.Prepare
		config.Prepare = func(old, next *ring.Layout) (err error) {
			laterFormat := []byte{99}
			if _, settings := next.Settings(); bytes.Contains(settings, []byte("future")) {
				next, err = next.WithBucketSettings(laterFormat)
			} else if bytes.Contains(next.Part(ring.Users), []byte("future")) {
				next, err = next.WithPart(ring.Users, laterFormat)
			}
			if err != nil {
				return err
			}
			return prepare(old, next)
		}
	}
}

func TestMemberThatCannotDecodeTheLayout(t *testing.T) {
	for name, useFutureFeature := range map[string]func(a *apiTest){
		"settings": func(a *apiTest) { a.ok("n1", http.MethodPatch, "buckets/future", `{"ttl":"1h"}`) },
		"users":    func(a *apiTest) { a.addUser("future", "observe") },
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
				a.createBucket("locks", `{"consistency":"linearizable"}`)
				former := a.addUser("former", "admin")
				a.s.configureNode = useOlderBuild
				a.do("drain n3", "wait 20s", "start n3", "wait 20s")
				writeKeys := func() {
					for i := range 20 {
						a.ok("n1", http.MethodPut, fmt.Sprint("kv/b/", i), "1")
						a.ok("n2", http.MethodPut, fmt.Sprint("kv/locks/", i), "1")
					}
				}
				writeKeys()
				watchEnded := make(chan struct{}, 1)
				go func() {
					a.call("n3", http.MethodGet, "watch/b?wait=60s", "", former...)
					watchEnded <- struct{}{}
				}()
				time.Sleep(time.Second)
				a.ok("n3", http.MethodGet, "kv/b/0", "", former...) // its connection keeps the session

				useFutureFeature(a)
				a.ok("n1", http.MethodDelete, "users/former", "")
				time.Sleep(2 * time.Second)
				assert.Len(t, watchEnded, 1, "the watch of the deleted user must end")
				wantRefusal := func(path string, header ...string) {
					response := a.callPath("n3", http.MethodGet, path, "", header...)
					assert.Equal(t, http.StatusServiceUnavailable, response.Status, path)
					assert.Contains(t, response.Detail, "upgrade this node", path)
				}
				wantRefusal("/v1/node", former...)
				for _, path := range []string{"/readyz", "/readyz?quorum=false", "/v1/kv/b/0?r=1", "/v1/kv/b?salvage=true", "/v1/explain/b/0", "/v1/users"} {
					wantRefusal(path)
				}
				assert.Equal(t, health.Unavailable, a.healthSeenBy("n3").Status)
				assert.Regexp(t, "^Degraded: n3 is out of service.*upgrade this node", a.healthSeenBy("n1").Message)
				assert.Equal(t, http.StatusConflict, a.call("n1", http.MethodGet, "cluster/safe-to-stop?node=n2", "").Status)
				a.ok("n3", http.MethodGet, "cluster/safe-to-stop?node=n3", "")
				writeKeys()
				a.ok("n1", http.MethodPut, "kv/b/later", "1")
				a.do("wait 2m")
				repaired, _, err := a.s.hosts[2].running().store.Get(ring.NewKey("b", "later"))
				require.NoError(t, err)
				assert.Empty(t, repaired, "n3 must merge nothing under its outdated settings")

				a.s.configureNode = nil
				a.do("drain n3", "wait 20s", "start n3", "wait 1m")
				require.Equal(t, health.Healthy, a.healthSeenBy("n3").Status)
			})
		})
	}
}

func TestUserThatCouldNotBeShownIsRefused(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 1"}, func(t *testing.T, a *apiTest) {
		response := a.call("n1", http.MethodPost, "users/late", `{"grants":["observe"],"expires":"9999-12-31T23:59:59-23:00"}`)
		assert.Equal(t, http.StatusBadRequest, response.Status)
		a.ok("n1", http.MethodGet, "users", "")
	})
}
