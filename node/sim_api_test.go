package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/ring"
)

// apiTest makes HTTP requests to simulated nodes, as curl would.
type apiTest struct {
	t    *testing.T
	s    *simulation
	http *http.Client
}

// withAPI runs a parallel test in a simulation, after the given script commands.
func withAPI(t *testing.T, setup []string, test func(t *testing.T, a *apiTest)) {
	t.Parallel()
	simulatedAPI(t, func(a *apiTest) {
		a.do(setup...)
		test(a.t, a)
	})
}

// simulatedAPI runs a test in a simulation that has no nodes yet.
func simulatedAPI(t *testing.T, test func(a *apiTest)) {
	simulated(t, func(t *testing.T, s *simulation) {
		transport := &http.Transport{DialContext: s.dialFromClients, MaxIdleConnsPerHost: 512}
		defer transport.CloseIdleConnections()
		test(&apiTest{t: t, s: s, http: &http.Client{Transport: transport, Timeout: 70 * time.Second}})
	})
}

// withBucket is withAPI for three nodes and the bucket "b".
func withBucket(t *testing.T, settings string, test func(t *testing.T, a *apiTest)) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", settings)
		test(t, a)
	})
}

const (
	mergeSettings        = `{"resolve":"merge"}`
	linearizableSettings = `{"consistency":"linearizable"}`
)

// do runs script commands.
func (a *apiTest) do(lines ...string) {
	a.t.Helper()
	for _, line := range lines {
		if out, err := a.s.run(line); err != nil {
			a.t.Fatalf("%s: %s %v\n%s", line, out, err, a.s.log.tail(50))
		}
	}
}

// apiResponse is a node's response. Status is 0 if there was none.
type apiResponse struct {
	Status        int `json:"-"`
	Code          string
	Detail        string
	Outcome       string
	Context       string
	Expires       string
	Replayed      bool
	ResultExpired bool `json:"result_expired"`
	Keys          []json.RawMessage
	Values        []struct{ Value json.RawMessage }
	Receipt       struct{ Coordinator string }
	Body          string      `json:"-"`
	Header        http.Header `json:"-"`
	Close         bool        `json:"-"` // it has "Connection: close"
}

// value returns the first value of the response, or its summary if it has none.
func (r apiResponse) value() string {
	if len(r.Values) == 0 {
		return r.summary()
	}
	return string(r.Values[0].Value)
}

// summary returns the status, and for an error also its code and outcome.
func (r apiResponse) summary() string {
	return strings.TrimSpace(fmt.Sprint(r.Status, " ", r.Code, " ", r.Outcome))
}

// summaryOf is apiResponse.summary for the result of the Go client.
func summaryOf(err error) string {
	var e *client.Error
	switch {
	case err == nil:
		return "200"
	case errors.As(err, &e):
		return fmt.Sprint(e.Status, " ", e.Code, " ", e.Outcome)
	}
	return err.Error()
}

// call sends a request. path is relative to /v1/, and header alternates names and values.
func (a *apiTest) call(node, method, path, body string, header ...string) apiResponse {
	return a.callPath(node, method, "/v1/"+path, body, header...)
}

// callPath is call with a whole path.
func (a *apiTest) callPath(node, method, path, body string, header ...string) (r apiResponse) {
	h, err := a.s.host(node)
	if err != nil {
		panic(err)
	}
	request, err := http.NewRequest(method, "http://"+h.ip+":7070"+path, strings.NewReader(body))
	if err != nil {
		panic(err)
	}
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	response, err := a.http.Do(request)
	if err != nil {
		return apiResponse{Detail: err.Error()}
	}
	defer response.Body.Close()
	b, err := io.ReadAll(response.Body)
	if err != nil {
		return apiResponse{Detail: err.Error()}
	}
	_ = json.Unmarshal(b, &r) // streams and raw values are only in Body
	r.Status, r.Body, r.Header = response.StatusCode, string(b), response.Header
	r.Close = response.Close
	return r
}

// ok is call for a request that must succeed.
func (a *apiTest) ok(node, method, path, body string, header ...string) apiResponse {
	a.t.Helper()
	r := a.call(node, method, path, body, header...)
	require.Equal(a.t, http.StatusOK, r.Status, "%s %s through %s: %s: %s", method, path, node, r.summary(), r.Detail)
	return r
}

// wantValue reads a key, and compares apiResponse.value.
func (a *apiTest) wantValue(node, path, want string) {
	a.t.Helper()
	if got := a.call(node, http.MethodGet, path, "").value(); got != want {
		a.t.Errorf("%s through %s is %.300s, want %s", path, node, got, want)
	}
}

// createBucket gives a bucket its settings, and waits until all nodes know them.
func (a *apiTest) createBucket(name, settings string) {
	a.t.Helper()
	a.ok("n1", http.MethodPut, "buckets/"+name, settings)
	time.Sleep(2 * time.Second)
}

// client returns a Go client that knows all nodes.
func (a *apiTest) client() *client.Client {
	urls, _ := a.s.urls()
	c, err := client.New(client.Config{Nodes: urls, Dial: a.s.dialFromClients, MaxInFlight: 300})
	require.NoError(a.t, err)
	a.s.onClose = append(a.s.onClose, c.Close)
	return c
}

// owners returns the names of the first three owners of a key.
func (a *apiTest) owners(bucket, key string) (names []string) {
	layout := a.s.up()[0].running().members.Layout()
	for _, id := range layout.Owners(layout.Partition(ring.NewKey(bucket, key).Token), 3) {
		names = append(names, a.s.nameOf(id))
	}
	return names
}

// keyOf returns a key whose first owner is this node.
func (a *apiTest) keyOf(bucket, node string) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint("k", i); a.owners(bucket, key)[0] == node {
			return key
		}
	}
}

// restart starts a node, and returns as soon as it reports that it is ready.
func (a *apiTest) restart(node string) {
	a.do("start " + node)
	h, _ := a.s.host(node)
	for ready := false; !ready; time.Sleep(time.Millisecond) {
		ready, _ = h.node.Ready()
	}
}

// delayPeers delays all messages between a node and the other nodes, but not those of clients.
func (s *simulation) delayPeers(node string, delay time.Duration) {
	s.withClusterLocked(func() {
		s.breakLinks(0, func(from, to string, r *memnet.Rule) {
			if from == node && to != "" || to == node && from != "" {
				r.Delay += delay
			}
		})
	})
}

// uuidAt returns a version 7 UUID with the given timestamp.
func uuidAt(at time.Time) string {
	ms := at.UnixMilli()
	return fmt.Sprintf("%08x-%04x-7%03x-8%03x-%012x", ms>>16, ms&0xffff, rand.IntN(1<<12), rand.IntN(1<<12), rand.Int64N(1<<48))
}

// histogram counts the occurrences of each result. It is safe for concurrent use.
type histogram struct {
	mu     sync.Mutex
	counts map[string]int
}

func (h *histogram) add(result string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.counts == nil {
		h.counts = map[string]int{}
	}
	h.counts[result]++
}

func (h *histogram) String() string {
	var out []string
	for _, result := range slices.Sorted(maps.Keys(h.counts)) {
		out = append(out, fmt.Sprintf("%d × %s", h.counts[result], result))
	}
	return strings.Join(out, "; ")
}

// wantOnly fails the test unless there were results, and all were this one.
func (h *histogram) wantOnly(t *testing.T, result string) {
	t.Helper()
	assert.Len(t, h.counts, 1, "got %v, want only %s", h, result)
	assert.NotZero(t, h.counts[result], "got %v, want only %s", h, result)
}
