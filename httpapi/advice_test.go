package httpapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/httpapi/advice"
	"github.com/rondodb/rondo/httpapi/quota"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum/staleness"
	"github.com/rondodb/rondo/ring"
)

// oneNodeDown lists a cluster in which n1 is alive, and another node is down.
func oneNodeDown() []rpc.Node {
	return []rpc.Node{{ID: "n1", Name: "n1", Alive: true}, {ID: "n2", Name: "backroom"}}
}

func TestAdviceFollowsGrants(t *testing.T) {
	f := newReplica(t)
	var samples staleness.Recorder
	mux := rpc.NewMux("n1", nil)
	advice.ServeSamples(mux, &samples)
	for _, bucket := range []string{"orders", "carts", "staff"} {
		samples.RecordWrite(time.Now(), bucket, staleness.WriteSavings{})
	}
	s, err := New(Config{
		Coordinator: f, Transactions: f, Buckets: registry{f}, Node: f, Ring: &fakeRing{f: f}, Watchers: f.hub(t), Nodes: oneNodeDown, RPC: mux,
		IsAdminPassword: func(string) bool { return false },
	})
	require.NoError(t, err)
	passwords := map[string]string{
		"tenant":   f.addUser(t, "tenant", time.Time{}, "write orders/eu/", "read carts"),
		"observer": f.addUser(t, "observer", time.Time{}, "observe"),
	}

	for _, test := range []struct {
		user, query string
		status      int
		has, lacks  string // words
	}{
		{"observer", "", http.StatusOK, "orders carts staff backroom", ""},
		{"tenant", "", http.StatusOK, "carts missing", "orders staff backroom more_buckets"},
		{"tenant", "?bucket=carts", http.StatusOK, `"samples":1,`, "orders staff"},
		{"tenant", "?bucket=orders", http.StatusForbidden, "permission", "samples"},
		{"tenant", "?bucket=staff", http.StatusForbidden, "permission", "samples"},
		{"observer", "?bucket=", http.StatusBadRequest, "name", "samples"},
	} {
		r := httptest.NewRequest(http.MethodGet, "/v1/advice"+test.query, nil)
		r.Host = "127.0.0.1"
		r.SetBasicAuth(test.user, passwords[test.user])
		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)

		body := w.Body.String()
		what := test.user + " " + r.URL.String()
		assert.Equal(t, test.status, w.Code, "%s: %s", what, body)
		for word := range strings.FieldsSeq(test.has) {
			assert.Contains(t, body, word, what)
		}
		for word := range strings.FieldsSeq(test.lacks) {
			assert.NotContains(t, body, word, what)
		}
	}
}

// stalledCluster is a cluster whose nodes respond only once resume is closed.
type stalledCluster struct {
	asked  atomic.Int64
	resume chan struct{}
}

func (c *stalledCluster) Call(context.Context, ring.NodeID, uint64, peer.Op, []byte) ([]byte, error) {
	c.asked.Add(1)
	<-c.resume
	return []byte("{}"), nil
}

func TestQueriesOfAllNodesAreLimitedPerUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReplica(t)
		cluster := &stalledCluster{resume: make(chan struct{})}
		mux := rpc.NewMux("self", cluster)
		s, err := New(Config{
			Coordinator: f, Transactions: f, Buckets: registry{f}, Node: f, Ring: &fakeRing{f: f}, Watchers: f.hub(t), Nodes: oneNodeDown, RPC: mux,
			IsAdminPassword: func(string) bool { return false },
		})
		require.NoError(t, err)
		passwords := map[string]string{
			"greedy": f.addUser(t, "greedy", time.Time{}, "read carts", "observe"),
			"other":  f.addUser(t, "other", time.Time{}, "read carts", "observe"),
		}
		expect := func(user, path string, want int) {
			r := httptest.NewRequest(http.MethodGet, path, nil)
			r.Host = "127.0.0.1"
			r.SetBasicAuth(user, passwords[user])
			w := httptest.NewRecorder()
			s.ServeHTTP(w, r)
			if w.Code != want {
				t.Errorf("%s gets %d for %s, want %d: %s", user, w.Code, path, want, w.Body)
			}
		}

		var requests sync.WaitGroup
		for range quota.MaxClusterQueries {
			requests.Go(func() { expect("greedy", "/v1/advice", http.StatusOK) })
		}
		synctest.Wait()
		expect("greedy", "/v1/buckets", http.StatusServiceUnavailable)
		expect("other", "/v1/buckets", http.StatusOK)
		expect("greedy", "/v1/backups?timeout=1ms", http.StatusServiceUnavailable)
		expect("other", "/v1/backups", http.StatusOK)

		requests.Go(func() { expect("greedy", "/v1/advice", http.StatusOK) })
		synctest.Wait()
		assert.Equal(t, int64(quota.MaxClusterQueries), cluster.asked.Load(), "one user's queries in progress")
		close(cluster.resume)
		requests.Wait()
	})
}
