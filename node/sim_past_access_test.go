package node

import (
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

func TestPastNeedsGrants(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"keep_history":"1h"}`)
		at := markTime()
		addUser := func(name, grants string) []string {
			var user api.User
			a.decode(a.ok("n1", "POST", "users/"+name, `{"grants":[`+grants+`]}`), &user)
			return []string{"Authorization", "Bearer " + user.Password}
		}
		writer := addUser("writer", `"write b/own/"`)
		manager := addUser("manager", `"manage b"`)
		a.do("wait 2s")

		for prefix, want := range map[string]int{"own/": 200, "other/": 403} {
			a.ok("n1", "PUT", "kv/b/"+prefix+"k", "1")
			now := markTime()
			for _, path := range []string{"/" + prefix + "k?history=true", "/" + prefix + "k?at=" + now, "?prefix=" + prefix + "&at=" + now, "?prefix=" + prefix + "&changed_since=" + at} {
				assert.Equal(t, want, a.call("n2", "GET", "kv/b"+path, "", writer...).Status, path)
			}
			assert.Equal(t, want == 200, strings.Contains(a.call("n2", "POST", "kv/b?at="+now, `[{"get":"`+prefix+`k"}]`, writer...).Body, `"values"`))
			assert.Equal(t, 403, a.call("n2", "DELETE", "kv/b/"+prefix+"k?erase=true", "", writer...).Status)
			assert.Equal(t, 200, a.call("n2", "DELETE", "kv/b/"+prefix+"k?erase=true", "", manager...).Status)
		}
		assert.Equal(t, 403, a.call("n2", "GET", "kv/b?changed_since="+at, "", writer...).Status)
	})
}

func TestPastRefusesBadRequests(t *testing.T) {
	withBucket(t, `{"keep_history":"1h"}`, func(t *testing.T, a *apiTest) {
		context := a.ok("n1", "PUT", "kv/b/k", "1").Context
		at := markTime()
		for _, request := range []string{
			"GET kv/b/k?at=", "GET kv/b/k?at=yesterday", "GET kv/b/k?at=T&history=true", "GET kv/b/k?at=T&wait=1s", "GET kv/b/k?at=T&sloppy=true",
			"GET kv/b/k?at=T&context=" + context, "GET kv/b/k?history=true&cursor=0", "GET kv/b/k?history=true&cursor=-1",
			"GET kv/b/k?history=true&limit=0", "GET kv/b/k?history=true&raw=true", "GET kv/b/k?cursor=1",
			"GET kv/b?changed_until=T", "GET kv/b?changed_since=", "GET kv/b?changed_since=T&at=T", "GET kv/b?changed_since=T&values=true",
			"GET kv/b?at=T&salvage=true", "GET kv/other/k?history=true", "PUT kv/b/k?at=T", "PUT kv/b/k?erase=true", "PUT kv/b/k?sloppy=true",
			"DELETE kv/b/k?at=T", "DELETE kv/b?all=true&at=T", "DELETE kv/b?all=true&changed_since=T", "DELETE kv/b?all=true&erase=true",
			"DELETE kv/b/k?erase=true&w=1", "DELETE kv/b/k?erase=true&context=" + context,
			"PUT kv/~history.b/k", "PUT kv/~history.b~recovered/k", "GET kv/@b/k",
		} {
			method, path, _ := strings.Cut(request, " ")
			response := a.call("n2", method, strings.ReplaceAll(path, "=T", "="+at), "")
			assert.Equal(t, 400, response.Status, "%s: %s", request, response.Body)
		}
		assert.Equal(t, 400, a.call("n2", "POST", "kv/b?at="+at, `[{"put":"k","value":2}]`).Status)
		assert.Equal(t, []string{"1"}, a.timeline("n3", "b/k", ""))
	})
}

func TestDroppedBucketLeavesNoPast(t *testing.T) {
	withBucket(t, `{"keep_history":"1h"}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PUT", "kv/b/k?w=all", "1")
		at := markTime()
		a.ok("n1", "PUT", "kv/b/k?w=all", "2")
		a.do("crash n3", "wait 10s")
		a.ok("n1", "DELETE", "buckets/b?drop=true", "")
		a.createBucket("b", `{"keep_history":"1h","resolve":"lww"}`)
		a.restart("n3")
		a.do("wait 30s")
		assert.Zero(t, a.storedEntries("b"))
		a.ok("n3", "PUT", "kv/b/k", "3")
		assert.Equal(t, []string{"3"}, a.timeline("n3", "b/k", ""))
		assert.Equal(t, 400, a.call("n3", "GET", "kv/b/k?at="+at, "").Status)
	})
}

// The names of its entries are more than twice as long as any key.
func TestPastOfTheLongestKeyIsRepaired(t *testing.T) {
	withBucket(t, `{"keep_history":"1h"}`, func(t *testing.T, a *apiTest) {
		key := "b/" + url.PathEscape(strings.Repeat("\x00", api.MaxKey))
		a.do("crash n3", "wait 10s")
		for _, value := range []string{"1", "2", "3"} {
			a.ok("n1", "PUT", "kv/"+key, value)
		}
		a.restart("n3")
		assert.Equal(t, "within a minute", a.s.await("digests", a.s.replicaDifference))
		assert.Equal(t, []string{"3", "2", "1"}, a.timeline("n3", key, "&r=1"))
		a.ok("n3", "DELETE", "kv/"+key+"?erase=true", "")
		assert.Empty(t, a.timeline("n2", key, ""))
	})
}
