package admin

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// serve starts a server, and returns a client that has a timeout.
func serve(t *testing.T, timeout time.Duration, handler http.HandlerFunc) *client.Client {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	c, err := client.New(client.Config{Nodes: []string{server.URL}, Timeout: timeout})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// Checks the request and the decoded response of each function.
func TestCalls(t *testing.T) {
	var sent, answer string
	status := 200
	c := serve(t, 30*time.Second, func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		query := r.URL.Query()
		query.Del("deadline") // it depends on the time
		r.URL.RawQuery = query.Encode()
		sent = strings.TrimSpace(r.Method + " " + r.URL.RequestURI() + " " + string(b))
		w.WriteHeader(status)
		io.WriteString(w, answer)
	})
	ctx := t.Context()
	weight, zone := 2, ""
	change := api.RingChange{
		Add: []string{"n4"}, Replace: []api.Replacement{{Old: "n2", New: "n5"}},
		Set: map[string]api.RingSetting{"n1": {Weight: &weight, Zone: &zone}},
	}
	for _, test := range []struct {
		call         func() (any, error)
		want, answer string
	}{
		{func() (any, error) { return nil, CheckLive(ctx, c) }, "GET /livez", "{}"},
		{func() (any, error) { return nil, CheckReady(ctx, c) }, "GET /readyz", "{}"},
		{func() (any, error) { return Cluster(ctx, c) }, "GET /v1/cluster", `{"members":[{"name":"n1"}]}`},
		{func() (any, error) { return NodeStatus(ctx, c) }, "GET /v1/node", "{}"},
		{func() (any, error) { return NodeStatusWithPartitions(ctx, c) }, "GET /v1/node?merkle=true", "{}"},
		{func() (any, error) { return AcceptLoss(ctx, c, "a") }, `POST /v1/node {"accept_loss":"a"}`, "{}"},
		{func() (any, error) { return Hints(ctx, c) }, "GET /v1/hints", "{}"},
		{func() (any, error) { return PauseHints(ctx, c, true) }, `POST /v1/hints {"paused":true}`, "{}"},
		{func() (any, error) { return TombstoneStatus(ctx, c) }, "GET /v1/tombstones", "{}"},
		{func() (any, error) { return Explain(ctx, c, "b", "a/b") }, "GET /v1/explain/b/a%2Fb", "{}"},
		{func() (any, error) { return ListPage[api.Object](ctx, c, "b", nil) }, "GET /v1/kv/b?timeout=30s", "{}"},
		{func() (any, error) { return Buckets(ctx, c) }, "GET /v1/buckets", "{}"},
		{func() (any, error) { return Bucket(ctx, c, "b") }, "GET /v1/buckets/b", "{}"},
		{func() (any, error) { return SetBucket(ctx, c, "b", api.Bucket{N: 1, DW: "0", Resolve: "lww"}) }, `PUT /v1/buckets/b {"n":1,"dw":0,"sloppy":false,"resolve":"lww"}`, "{}"},
		{func() (any, error) { return nil, ResetBucket(ctx, c, "b") }, "PUT /v1/buckets/b {}", "{}"},
		{func() (any, error) { return Ring(ctx, c) }, "GET /v1/cluster/ring", "{}"},
		{func() (any, error) { return ChangeRing(ctx, c, change, true) }, `POST /v1/cluster/ring?timeout=30s {"add":["n4"],"replace":[{"old":"n2","new":"n5"}],"set":{"n1":{"weight":2,"zone":""}},"dry_run":true}`, "{}"},
		{func() (any, error) { return CancelRingChange(ctx, c) }, "DELETE /v1/cluster/ring/change?timeout=30s", `{"ring":9}`},
		{func() (any, error) { return RecordBackupTime(ctx, c, nil) }, `PUT /v1/cluster/backup?timeout=30s {}`, "{}"},
		{func() (any, error) { return SetTransferLimit(ctx, c, 4096) }, `PUT /v1/cluster/ring/limit?timeout=30s {"bytes_per_s":4096}`, "{}"},
		{func() (any, error) { return SafeToStop(ctx, c, "n 1") }, "GET /v1/cluster/safe-to-stop?node=n+1&timeout=30s", `{"safe":true}`},
	} {
		answer = test.answer
		_, err := test.call()
		require.NoError(t, err)
		assert.Equal(t, test.want, sent)
	}
	answer = `{"buckets":{"a":{"n":1,"r":1,"w":"all","dw":0}},"without_settings":["b"]}`
	all, err := Buckets(ctx, c)
	require.NoError(t, err)
	assert.Equal(t, 5, all.All()["a"].W.Count(5))
	assert.Equal(t, api.Level("1"), all.All()["a"].R)
	assert.Equal(t, api.DefaultBucket, all.All()["b"])
	assert.Equal(t, answer, string(all.Raw))

	// Refusals come with their reasons, and with the plan where there is one; that a node cannot be
	// stopped is no error.
	status, answer = 409, `{"code":"conflict","detail":"not safe","outcome":"not_applied",`+
		`"reasons":["first","second"],"plan":{"ring":7,"refused":["first","second"]}}`
	_, err = ChangeRing(ctx, c, change, false)
	var e *client.Error
	require.ErrorAs(t, err, &e)
	require.Len(t, e.Reasons, 2)
	require.NotNil(t, e.Plan)
	assert.Equal(t, uint64(7), e.Plan.Ring)
	assert.ErrorContains(t, err, "nothing was changed")
	s, err := SafeToStop(ctx, c, "n1")
	require.NoError(t, err)
	assert.False(t, s.Safe, "the node must not be safe to stop")
	assert.Equal(t, "n1", s.Node)
	require.Len(t, s.Reasons, 2)
	assert.Equal(t, answer, string(s.Raw))
	status, answer = 404, `{"code":"node_not_found","detail":"no n9"}`
	if s, err := SafeToStop(ctx, c, "n9"); err == nil {
		t.Errorf("got %+v, want an error", s)
	}
}

// A repair streams its progress and may outlast the client's timeout. A truncated stream is never
// mistaken for a complete one.
func TestRepair(t *testing.T) {
	const step, end = `{"peer":"n2","partitions":1,"total":2,"objects_sent":7}` +
		"\n", `{"partitions":2,"total":2,"done":true,"ok":true}` + "\n"
	for name, test := range map[string]struct {
		status int
		lines  []string
		steps  int
		err    string // a part of the error; "" = none
	}{
		"whole":        {200, []string{step, "\n", step, end}, 3, ""},
		"breaks off":   {200, []string{step, step}, 2, "ended before the repair was complete"},
		"not progress": {200, []string{step, "<html>\n"}, 1, "decode progress"},
		"refused":      {400, []string{`{"code":"invalid_argument","detail":"no such partition"}`}, 0, "no such partition"},
	} {
		c := serve(t, 10*time.Millisecond, func(w http.ResponseWriter, r *http.Request) {
			assert.Equal(t, http.MethodPost, r.Method)
			assert.Equal(t, "/v1/repair?partition=5", r.URL.RequestURI())
			w.WriteHeader(test.status)
			for _, line := range test.lines {
				io.WriteString(w, line)
				w.(http.Flusher).Flush()
				time.Sleep(20 * time.Millisecond)
			}
		})
		var steps []api.RepairProgress
		last, err := Repair(t.Context(), c, 5, func(p api.RepairProgress) { steps = append(steps, p) })
		require.Len(t, steps, test.steps, name)
		if test.err != "" {
			assert.ErrorContains(t, err, test.err, name)
			continue
		}
		require.NoError(t, err, name)
		assert.True(t, last.OK, name)
		assert.True(t, last.Done, name)
		assert.Equal(t, steps[len(steps)-1], last, name)
		assert.EqualValues(t, 7, steps[0].Sent, name)
	}
	c := serve(t, 0, func(w http.ResponseWriter, r *http.Request) {
		assert.Empty(t, r.URL.RawQuery, "all partitions")
		io.WriteString(w, step)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	ctx, cancel := context.WithCancel(t.Context())
	_, err := Repair(ctx, c, -1, func(api.RepairProgress) { cancel() })
	assert.ErrorIs(t, err, context.Canceled, "cancelled")
}
