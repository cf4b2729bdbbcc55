package node

import (
	"net/http"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestConcurrentBucketPatchesAllApply(t *testing.T) {
	withBucket(t, `{"resolve":"lww"}`, func(t *testing.T, a *apiTest) {
		var patches sync.WaitGroup
		for node, patch := range map[string]string{"n1": `{"ttl":"1h"}`, "n2": `{"index":["email"]}`, "n3": `{"group":"/"}`} {
			patches.Go(func() {
				assert.Equal(t, "200", a.call(node, http.MethodPatch, "buckets/b?timeout=60s", patch).summary(), patch)
			})
		}
		patches.Wait()
		assert.JSONEq(t,
			`{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,"resolve":"lww","ttl":"1h","group":"/","index":["email"]}`,
			a.ok("n1", http.MethodGet, "buckets/b", "").Body)
	})
}

func TestBucketPatchRules(t *testing.T) {
	withBucket(t, `{"ttl":"1h","group":"/"}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		manager := a.addUser("manager", "manage b")
		for _, step := range []struct{ patch, want string }{
			{`{"w":1}`, `"w":1,"dw":1`},
			{`{"w":null}`, `"w":"quorum","dw":1`},
			{`{"dw":null}`, `"dw":"quorum"`},
			{`{"ttl":null}`, `"ttl":"0s","group":"/"`},
			{`{"w":1,"dw":2}`, "invalid_argument"},
			{`{"group":null}`, "conflict"},
			{`{"n":2}`, "needs the admin grant"},
			{`{"tll":null}`, "unknown field"},
			{`{"ttl":""}`, "is empty"},
			{`{"table":null}`, "cannot be patched"},
			{`{}`, "nothing to change"},
		} {
			assert.Contains(t, a.call("n2", http.MethodPatch, "buckets/b", step.patch, manager...).Body, step.want, step.patch)
		}
		a.do("wait 1s")
		assert.Regexp(t, `user=manager .*"PATCH /v1/buckets".* outcome=ok`, a.s.log.String())
	})
}
