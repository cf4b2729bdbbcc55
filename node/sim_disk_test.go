package node

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage"
)

// F35: the other nodes serve every bucket type, also the keys that the node with the hung disk has led.
func TestRequestsSucceedBesideAHungDisk(t *testing.T) {
	for _, cluster := range []string{"cluster 3", "cluster 4"} { // with four nodes, writes are forwarded
		t.Run(cluster, func(t *testing.T) {
			withAPI(t, []string{cluster}, func(t *testing.T, a *apiTest) {
				a.createBucket("lww", `{"resolve":"lww"}`)
				a.createBucket("linearizable", linearizableSettings)
				useAllTypes := func() {
					for i := range 16 {
						node := a.s.hosts[1+i%2].name
						for _, bucket := range []string{"siblings", "lww", "linearizable"} {
							a.ok(node, http.MethodPut, fmt.Sprintf("kv/%s/k%d", bucket, i), "1")
							a.ok(node, http.MethodGet, fmt.Sprintf("kv/%s/k%d", bucket, i), "")
						}
						a.ok(node, http.MethodPost, "txn", fmt.Sprintf(`[{"bucket":"linearizable","put":"a%d","value":1},{"bucket":"linearizable","put":"b%d","value":1}]`, i, i))
					}
				}
				useAllTypes()
				a.do("hang-disk n1", "wait 10s")
				useAllTypes()
			})
		})
	}
}

// A change of the settings and the start of a peer both make a node write metadata.
func TestNodeWithHungDiskKeepsResponding(t *testing.T) {
	withAPI(t, []string{"set auto-remove=20s", "cluster 4", "puts n1 k 10 v", "deletes n1 k 10", "hang-disk n1"}, func(t *testing.T, a *apiTest) {
		sick := a.s.hosts[0]
		a.ok("n2", http.MethodPut, "buckets/b", `{"n":2}`)
		a.do("wait 8s", "drain n2 for 1s", "wait 5s")
		for range 6 {
			require.ErrorIs(t, sick.running().store.Healthy(), storage.ErrStalled)
			began := time.Now()
			for _, path := range []string{"/readyz", "/metrics", "/v1/node", "/v1/cluster/health", "/v1/cluster/safe-to-stop?node=n3"} {
				a.callPath("n1", http.MethodGet, path, "")
				require.Less(t, time.Since(began), time.Second, path)
			}
			a.ok("n2", http.MethodGet, "node?node=n1", "")
			a.do("wait 10s")
		}
		assert.False(t, a.s.log.sawAutoRemoval.Load())
		a.do("resume-disk n1", "wait 15s")
		a.wantHealthyWithoutWarnings()
	})
}

// F34: a node that cannot reopen its store looks dead, but returns with its data.
func TestNodeWithFailingDiskIsNotRemoved(t *testing.T) {
	withAPI(t, []string{"set auto-remove=20s", "cluster 4", "fail-disk n4"}, func(t *testing.T, a *apiTest) {
		require.ErrorIs(t, a.s.hosts[3].running().store.PutMeta("note", []byte("x")), storage.ErrFailed)
		a.do("wait 5s")
		wantDiskFailed := func(want bool) {
			for _, h := range a.s.hosts[:3] {
				seen, _ := h.running().members.Node(a.s.hosts[3].id)
				require.Equal(t, want, seen.DiskFailed, h.name)
			}
		}
		wantDiskFailed(true)
		a.do("wait 10s", "crash n1 n2 n3 for 1s", "wait 70s")
		wantDiskFailed(true)
		assert.False(t, a.s.log.sawAutoRemoval.Load())
		a.wantPage("n1", "/v1/cluster", "the disk of n4 has failed")

		a.do("resume-disk n4", "wait 15s")
		wantDiskFailed(false)
		a.wantHealthyWithoutWarnings()
	})
}
