package node

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const linearizableWithHistory = `{"keep_history":"1h","consistency":"linearizable"}`

// A write that only its leader has received takes effect together with the next one. The other replicas must record it too.
func TestPastHasWritesThatOnlyTheLeaderHad(t *testing.T) {
	t.Parallel()
	timeouts := map[string]string{"lost during its request": "1s", "lost after its request": "10ms"}
	for name, timeout := range timeouts {
		t.Run(name, func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				a.s.repair.held = new(atomic.Bool)
				a.do("cluster 3")
				a.createBucket("b", linearizableWithHistory)
				key := "b/" + a.keyOf("b", "n1")
				a.ok("n1", http.MethodPut, "kv/"+key, "1")
				a.do("backlog", "slow n1 50ms for 20ms")

				id := uuidAt(time.Now())
				var lost sync.WaitGroup
				lost.Go(func() { a.call("n1", http.MethodPut, "kv/"+key+"?timeout="+timeout, "2", "Idempotency-Key", id) })
				a.do("wait 25ms", "reset n1 n2", "reset n1 n3")
				a.ok("n1", http.MethodPut, "kv/"+key, "3")
				lost.Wait()
				a.ok("n1", http.MethodPut, "kv/"+key, "2", "Idempotency-Key", id)
				a.wantValue("n2", "kv/"+key, "3")

				a.do("crash n1", "wait 10s")
				assert.Equal(t, []string{"3", "2", "1"}, a.timeline("n2", key, ""))
			})
		})
	}
}

func TestPastKeepsUpWithAHotKey(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.do("cluster 3")
		a.createBucket("b", linearizableWithHistory)
		key := "b/" + a.keyOf("b", "n1")
		a.ok("n1", http.MethodPut, "kv/"+key, "0")
		a.do("slow n1 10ms")

		const writers = 32
		var writes sync.WaitGroup
		for i := range writers {
			writes.Go(func() { a.ok(fmt.Sprint("n", 1+i%3), http.MethodPut, "kv/"+key, fmt.Sprint(i+1)) })
		}
		writes.Wait()
		assert.Len(t, a.timeline("n2", key, ""), writers+1)
	})
}

func TestChangesIncludeTransactionsAfterABlackout(t *testing.T) {
	withBucket(t, linearizableWithHistory, func(t *testing.T, a *apiTest) {
		const transaction = `[{"bucket":"b","put":"x","value":1},{"bucket":"b","put":"y","value":1}]`
		a.ok("n1", http.MethodPost, "txn", transaction)
		a.do("wait 1s", "slow-disk all 20ms")
		since := markTime()
		a.ok("n1", http.MethodPost, "txn", transaction)
		a.do("blackout all")
		a.restart("n1")
		a.restart("n2")
		require.ElementsMatch(t, []string{"x", "y"}, a.listedKeys("n2", "changed_since="+since))
	})
}

func TestHistoryAddsNoRoundTrips(t *testing.T) {
	t.Parallel()
	types := map[string]string{"siblings": `"resolve":"siblings"`, "lww": `"resolve":"lww"`, "linearizable": `"consistency":"linearizable"`}
	for name, settings := range types {
		t.Run(name, func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				m := newMeanTest(a, 3)
				means := map[string][]float64{}
				for _, keep := range []string{"0s", "1h"} {
					a.ok("n1", http.MethodPut, "buckets/"+keep, fmt.Sprintf(`{%s,"keep_history":%q,"group":"/"}`, settings, keep))
					for range 3 { // insert, and overwrite twice
						means[keep] = append(means[keep], m.meanTrips(func(m *meanTest, i int) {
							m.ok(m.nodeFor(i+len(means[keep])), http.MethodPut, fmt.Sprintf("kv/%s/%d/%d", keep, i%tripGroups, i), "1")
						}))
					}
				}
				t.Logf("round trips: %.2f without history, %.2f with it", means["0s"], means["1h"])
				assert.InDeltaSlice(t, means["0s"][1:], means["1h"][1:], 0.05)
			})
		})
	}
}
