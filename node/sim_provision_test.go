package node

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// Two versions of a provisioning file.
const (
	firstProvisioning = `
buckets:
  orders: {consistency: linearizable}
  pages: {resolve: merge, n: 2}
  sessions: {ttl: 1h}
users:
  shop: {password_file: shop, grants: [write orders, write sessions]}
  intern: {password_file: intern, grants: [read orders]}
`
	secondProvisioning = `
buckets:
  orders: {consistency: linearizable}
  sessions: {ttl: 2h}
  carts: {resolve: lww}
users:
  shop: {password_file: shop, grants: [write orders, write sessions, write carts]}
  intern: {password_file: intern, grants: [read orders, read carts]}
`
)

func provisionedPassword(user string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(user))) }

// provision gives a node a provisioning file and an admin password file, from its next start on.
func (a *apiTest) provision(h *simHost, text string) {
	require.NoError(a.t, a.s.writeProvisioning(h, text))
}

func (s *simulation) writeProvisioning(h *simHost, text string) error {
	for _, user := range []string{"admin", "shop", "intern", "second", "third"} {
		if err := os.WriteFile(filepath.Join(s.dir, user), []byte(provisionedPassword(user)), 0o600); err != nil {
			return err
		}
	}
	h.adminPasswordFile = filepath.Join(s.dir, "admin")
	h.provisionFile = filepath.Join(s.dir, h.name+".yaml")
	return os.WriteFile(h.provisionFile, []byte(text), 0o600)
}

// reprovision restarts a node with a provisioning file, and waits until all nodes are ready.
func (a *apiTest) reprovision(h *simHost, text string) {
	a.provision(h, text)
	a.do("crash "+h.name, "start "+h.name)
	require.NoError(a.t, a.s.awaitReady(time.Minute))
}

// whoAmI logs in with the password from a user's file.
func (a *apiTest) whoAmI(node, user string) apiResponse {
	return a.call(node, http.MethodGet, "whoami", "", "Authorization", "Bearer "+provisionedPassword(user))
}

func TestProvisioningByAllNodesAtOnce(t *testing.T) {
	withAPI(t, []string{"secret"}, func(t *testing.T, a *apiTest) {
		for _, text := range []string{firstProvisioning, secondProvisioning, firstProvisioning, secondProvisioning, firstProvisioning} {
			a.provision(a.s.add(), text)
		}
		require.NoError(t, a.s.form())
		for _, h := range a.s.hosts {
			a.wantFields(a.whoAmI(h.name, "admin"), `{"name":"admin","grants":["admin"]}`)
			a.wantFields(a.whoAmI(h.name, "intern"), `{"name":"intern","grants":["read carts","read orders"]}`)
			for bucket, want := range map[string]string{"orders": "linearizable", "pages": "merge", "carts": "lww"} {
				assert.Contains(t, a.ok(h.name, http.MethodGet, "buckets/"+bucket, "").Body, want)
			}
		}

		n1 := a.s.hosts[0]
		revision := n1.running().Layout().Revision()
		a.reprovision(n1, firstProvisioning)
		assert.Equal(t, revision, n1.running().Layout().Revision(), "a restart must change nothing")
	})
}

func TestProvisioningKeepsLaterChanges(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.reprovision(a.s.hosts[0], firstProvisioning)
		a.do("crash n3") // it returns with a layout from before the changes
		a.ok("n1", http.MethodDelete, "users/intern", "")
		a.ok("n1", http.MethodPut, "users/shop", `{"grants":["write sessions"]}`)
		a.ok("n1", http.MethodPut, "users/admin/password", `{}`)
		a.ok("n1", http.MethodDelete, "buckets/orders?drop=true", "")
		a.ok("n1", http.MethodPut, "buckets/sessions", "{}")
		a.ok("n1", http.MethodPut, "kv/carts/k", "1")

		a.provision(a.s.hosts[2], secondProvisioning)
		a.do("start n3")
		a.reprovision(a.s.hosts[0], firstProvisioning)

		assert.Equal(t, http.StatusUnauthorized, a.whoAmI("n3", "intern").Status)
		assert.Equal(t, http.StatusUnauthorized, a.whoAmI("n3", "admin").Status)
		a.wantFields(a.whoAmI("n3", "shop"), `{"name":"shop","grants":["write carts","write sessions"]}`)
		configured := a.s.hosts[2].running().buckets.All()
		assert.Contains(t, configured, "pages", "a bucket that the second file lacks")
		for _, bucket := range []string{"orders", "sessions", "carts"} {
			assert.NotContains(t, configured, bucket)
			assert.Regexp(t, "stays as it is.* bucket="+bucket, a.s.log.String())
		}
	})
}

// A node has recorded two buckets, created one, and failed. An operator then drops that one.
func TestInterruptedProvisioning(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		n1 := a.s.hosts[0]
		err := n1.running().topology.ChangePart(t.Context(), ring.Provisioned, func([]byte) ([]byte, error) {
			return []byte(`{"buckets":{"orders":{},"pages":{}},"users":{}}`), nil
		})
		require.NoError(t, err)
		a.createBucket("orders", linearizableSettings)
		a.ok("n1", http.MethodDelete, "buckets/orders?drop=true", "")

		a.reprovision(n1, firstProvisioning)
		assert.Contains(t, n1.running().buckets.All(), "pages")
		assert.NotContains(t, n1.running().buckets.All(), "orders")
	})
}

// The first write would make the default settings of a bucket permanent.
func TestWritesWaitForProvisioning(t *testing.T) {
	withAPI(t, []string{"cluster 3", "crash n1", "crash n2", "crash n3"}, func(t *testing.T, a *apiTest) {
		a.provision(a.s.hosts[0], firstProvisioning)
		a.do("start n1", "wait 5s")
		assert.Contains(t, a.call("n1", http.MethodPut, "kv/orders/k?w=1", "1").Detail, "is being provisioned")

		a.do("start n2", "start n3")
		require.NoError(t, a.s.awaitReady(time.Minute))
		a.ok("n1", http.MethodPut, "kv/orders/k", "1", "If-None-Match", "*")
	})
}

func (a *apiTest) wantNoProvisioningWarning() {
	a.t.Helper()
	assert.NotContains(a.t, a.ok("n1", http.MethodGet, "cluster/health", "").Body, `"provisioning"`)
}

func TestSharedPasswordIsAWarning(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		hash := sha256.Sum256([]byte(provisionedPassword("shop")))
		a.ok("n1", http.MethodPost, "users/shop", fmt.Sprintf(`{"grants":["read a"],"password_hash":"%x"}`, hash))
		a.reprovision(a.s.hosts[0], "users: {api: {password_file: shop, grants: [write a]}, intern: {password_file: intern, grants: [read a]}}")
		a.wantPage("n2", "/v1/cluster/health", "user api would have the same password as user shop")
		a.wantFields(a.whoAmI("n2", "shop"), `{"name":"shop","grants":["read a"]}`)
		assert.Equal(t, http.StatusOK, a.whoAmI("n2", "intern").Status)

		// Follow the advice.
		a.ok("n2", http.MethodDelete, "users/shop", "")
		a.do("wait 6s")
		a.wantFields(a.whoAmI("n2", "shop"), `{"name":"api","grants":["write a"]}`)
		a.wantNoProvisioningWarning()
	})
}

func TestInvalidBucketsAreProtected(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/used/k", "1")
		a.reprovision(a.s.hosts[0], "buckets: {orders: {consistency: strong}, manual: {tll: 1h}, used: {tll: 1h}}")
		a.wantValue("n1", "kv/used/k", "1")
		assert.Equal(t, http.StatusConflict, a.call("n1", http.MethodPut, "kv/orders/k", "1").Status)

		a.wantPage("n2", "/v1/cluster/health", "PATCH /v1/buckets/manual")
		a.ok("n1", http.MethodPatch, "buckets/manual", `{"resolve":"siblings"}`)
		a.ok("n1", http.MethodPut, "kv/manual/k", "1")

		a.reprovision(a.s.hosts[0], firstProvisioning)
		a.ok("n1", http.MethodPut, "kv/orders/k", "1", "If-None-Match", "*")
		a.wantNoProvisioningWarning()
	})
}

// The members can agree, but too few owners of some partitions are up to create a bucket.
func TestProvisioningDuringAnOutage(t *testing.T) {
	withAPI(t, []string{"cluster 5", "crash n4 n5", "wait 10s"}, func(_ *testing.T, a *apiTest) {
		a.reprovision(a.s.hosts[0], firstProvisioning)
		a.do("wait 6s")
		a.wantPage("n1", "/v1/cluster/health", "bucket orders is not provisioned")
		a.wantPage("n1", "/v1/users", "shop")

		a.do("start n4 n5", "wait 15s")
		a.ok("n1", http.MethodPut, "kv/orders/k", "1", "If-None-Match", "*")
		a.wantNoProvisioningWarning()
	})
}

// Only the two members that are down have the bucket's key, so no live node can tell that it exists.
func TestProvisioningSparesBucketOfAbsentOwners(t *testing.T) {
	withAPI(t, []string{"set hints=off exchange=off", "cluster 5"}, func(t *testing.T, a *apiTest) {
		key := a.keyOf("carts", "n1")
		others := a.owners("carts", key)[1:]
		a.do("drain n1")
		a.ok(others[0], http.MethodPut, "kv/carts/"+key+"?context=none", "1")
		a.ok(others[0], http.MethodPut, "kv/carts/"+key+"?context=none", "2")

		a.provision(a.s.hosts[0], "buckets: {carts: {resolve: lww}}")
		a.do("drain "+others[0], "drain "+others[1], "start n1", "wait 30s")
		a.wantPage("n1", "/v1/cluster/health", "bucket carts is not provisioned")

		a.do("start "+others[0], "start "+others[1], "wait 15s")
		object := decodeResponse[api.Object](t, a.ok("n1", http.MethodGet, "kv/carts/"+key, ""))
		assert.Len(t, object.Values, 2, "siblings")
		a.wantNoProvisioningWarning()
	})
}
