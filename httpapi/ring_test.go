package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/ring"
)

// serveRing runs a server whose ring can be changed.
func serveRing(t *testing.T) (url string, f *replica, r *fakeRing) {
	t.Helper()
	f = newReplica(t)
	r = &fakeRing{f: f, fresh: []string{"n4"}}
	url, _ = serve(t, f, func(c *Config) { c.Ring = r })
	return url, f, r
}

// checked sends a request, and validates it and its response against the OpenAPI document.
func checked(t *testing.T, method, url, body string) (*http.Response, string) {
	t.Helper()
	resp, got := fetch(t, method, url, body)
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err == nil {
		err = validator(t).Check(req, []byte(body), resp, []byte(got))
	}
	assert.NoError(t, err, "%s %s", method, url)
	return resp, got
}

// Tests the responses to a ring change, a dry run, a cancellation and a rate limit.
func TestRingResponses(t *testing.T) {
	url, _, r := serveRing(t)
	var got api.RingChange
	r.change = func(ctx context.Context, c api.RingChange) (*api.RingPlan, uint64, error) {
		deadline, ok := ctx.Deadline()
		assert.True(t, ok, "the change must have a deadline")
		assert.LessOrEqual(t, time.Until(deadline), consensusTimeout)
		got = c
		plan, err := r.PlanChange(ctx, api.RingChange{Add: []string{"n4"}})
		return plan, 8, err
	}
	r.cancel = func(context.Context) (uint64, error) { return 9, nil }
	for _, c := range []struct {
		method, path, body string
		status             int
		want               []string
	}{
		{"POST", "", `{"add":["n4"],"remove":["n1"],"replace":[{"old":"n2","new":"n4"}],"set":{"n3":{"weight":2,"zone":"b"}},"dry_run":false,"plan":"5be0"}`, 202, []string{`{"ring":8,"plan":{"ring":1,"partitions":16,`, `"refused":[],"unknown":[]}}`}},
		{"POST", "", `{"add":["n4"],"dry_run":true}`, 200, []string{`{"dry_run":true,"plan":{"ring":1,`, `"refused":[]`}},
		{"POST", "?timeout=30s", `{"remove":["n1"],"dry_run":true}`, 200, []string{`"refused":["fewer than 3`}},
		{"DELETE", "/change", "", 202, []string{`{"ring":9}`}},
		{"PUT", "/limit", `{"bytes_per_s":4096}`, 200, []string{`{"bytes_per_s":4096,"nodes":["n1","n2"],"failed":{"n3":"it is not alive"}}`}},
	} {
		resp, body := checked(t, c.method, url+"/v1/cluster/ring"+c.path, c.body)
		assert.Equal(t, c.status, resp.StatusCode, "%s %s %s: %s", c.method, c.path, c.body, body)
		for _, want := range c.want {
			if !strings.Contains(body, want) {
				t.Errorf("%s %s %s: got %s, want %s in it", c.method, c.path, c.body, body, want)
			}
		}
		if c.status == 202 && c.method == "POST" {
			s := got.Set["n3"]
			assert.Equal(t, "5be0", got.Plan)
			assert.Equal(t, "n4", got.Add[0])
			assert.Equal(t, "n1", got.Remove[0])
			assert.Equal(t, api.Replacement{Old: "n2", New: "n4"}, got.Replace[0])
			require.NotNil(t, s.Weight)
			assert.EqualValues(t, 2, *s.Weight)
			require.NotNil(t, s.Zone)
			assert.Equal(t, "b", *s.Zone)
		}
	}
}

// Each error of a ring change has the right status, code, outcome and reasons.
func TestRingErrors(t *testing.T) {
	url, _, r := serveRing(t)
	refused := &api.RingPlan{
		Ring: 1, Refused: []string{"first", "second"}, Nodes: []api.PlanNode{},
		Regions: []api.PlanRegion{}, Zones: []api.PlanZone{}, Risk: []string{}, Unknown: []string{},
	}
	for _, c := range []struct {
		err                    error
		status                 int
		code, outcome, planned string // planned: the outcome of a dry run
		want                   string
	}{
		{&topology.Error{Code: topology.Invalid, Detail: "n1 is named twice"}, 400, "invalid_argument", "not_applied", "not_applied", "n1 is named twice"},
		{&topology.Error{Code: topology.NotFound, Detail: "no n9"}, 404, "node_not_found", "not_applied", "not_applied", "no n9"},
		{&topology.Error{Code: topology.Conflict, Detail: "a change is under way"}, 409, "conflict", "not_applied", "not_applied", "under way"},
		{&topology.Error{Code: topology.Conflict, Detail: "refused", Plan: refused}, 409, "conflict", "not_applied", "", `"reasons":["first","second"],"plan":{"ring":1,`},
		{&topology.Error{Code: topology.Unavailable, Detail: "no majority", Err: errors.New("secret")}, 503, "ring_unavailable", "not_applied", "not_applied", "no majority"},
		{&topology.Error{Code: topology.Unknown, Detail: "undecided"}, 503, "ring_unavailable", "unknown", "not_applied", "undecided"},
		{fmt.Errorf("ask: %w", context.DeadlineExceeded), 503, "ring_unavailable", "unknown", "not_applied", "rondo ring status"},
		{&topology.Error{Code: "new", Detail: "d"}, 500, "internal", "unknown", "not_applied", ""},
		{errors.New("secret"), 500, "internal", "unknown", "not_applied", ""},
	} {
		r.change = func(context.Context, api.RingChange) (*api.RingPlan, uint64, error) {
			return nil, 0, c.err
		}
		r.plan = func(context.Context, api.RingChange) (*api.RingPlan, error) {
			if c.planned == "" { // why it would be refused is part of the plan
				return refused, nil
			}
			return nil, c.err
		}
		r.cancel = func(context.Context) (uint64, error) { return 0, c.err }
		r.limit = func(context.Context, int64) (api.RingLimitResult, error) {
			return api.RingLimitResult{}, c.err
		}
		for _, q := range []struct{ method, path, body, outcome string }{
			{"POST", "", `{"add":["n4"]}`, c.outcome},
			{"POST", "", `{"add":["n4"],"dry_run":true}`, c.planned},
			{"DELETE", "/change", "", c.outcome},
			{"PUT", "/limit", `{"bytes_per_s":0}`, c.outcome},
		} {
			resp, body := fetch(t, q.method, url+"/v1/cluster/ring"+q.path, q.body)
			if q.outcome == "" {
				assert.Equal(t, 200, resp.StatusCode, "dry run with %v", c.err)
				assert.Contains(t, body, `"refused":["first","second"]`, "dry run with %v", c.err)
				continue
			}
			if q.method == "POST" {
				resp, body = checked(t, q.method, url+"/v1/cluster/ring", q.body)
			}
			assert.Equal(t, c.status, resp.StatusCode, "%s %s with %v", q.method, q.body, c.err)
			assert.Contains(t, body, `"code":"`+c.code+`"`, "%s %s with %v", q.method, q.body, c.err)
			assert.Contains(t, body, `"outcome":"`+q.outcome+`"`, "%s %s with %v", q.method, q.body, c.err)
			assert.Contains(t, body, c.want, "%s %s with %v", q.method, q.body, c.err)
			assert.NotContains(t, body, "secret", "%s %s with %v", q.method, q.body, c.err)
		}
	}
}

// The response says whether a node can be stopped, and why not. It has no outcome, because nothing
// is changed.
func TestSafeToStopResponses(t *testing.T) {
	url, _, r := serveRing(t)
	for path, want := range map[string]string{
		"n1": `200 {"node":"n1","safe":true,"reasons":[]}`,
		"n3": `409 {"type":"/problems/conflict","title":"Conflict","status":409,"detail":"n3 cannot be stopped now: n1 keeps 3 hints for n2; n2 is not alive","code":"conflict","reasons":["n1 keeps 3 hints for n2","n2 is not alive"],`,
		"n9": `404 {"type":"/problems/node_not_found",`,
		"":   `400 {"type":"/problems/invalid_argument",`,
	} {
		resp, body := checked(t, "GET", url+"/v1/cluster/safe-to-stop?node="+path, "")
		got := fmt.Sprint(resp.StatusCode, " ", body)
		assert.Regexp(t, "^"+regexp.QuoteMeta(want), got, "node %q", path)
		assert.NotContains(t, got, "outcome", "node %q", path)
	}
	r.safe = func(context.Context, string) (api.SafeToStop, error) {
		return api.SafeToStop{}, &topology.Error{Code: topology.Unavailable, Detail: "nobody answers"}
	}
	resp, body := checked(t, "GET", url+"/v1/cluster/safe-to-stop?node=n1", "")
	assert.Equal(t, 503, resp.StatusCode)
	assert.Contains(t, body, "nobody answers")
}

// changing returns the fake's layout during a change to four members.
func changing(t *testing.T, f *replica) *ring.Layout {
	t.Helper()
	layout, err := f.layout.Load().BeginChange(append(f.layout.Load().Members()[:3:3],
		ring.Member{ID: ring.NodeID(strings.Repeat("4", 32)), Name: "n4", Weight: 1}), nil)
	require.NoError(t, err)
	return layout
}

// During a change, GET /v1/cluster/ring shows the phase, the progress, and the pending owners of
// each partition that moves.
func TestRingShowsAChange(t *testing.T) {
	url, f, r := serveRing(t)
	_, body := checked(t, "GET", url+"/v1/cluster/ring", "")
	assert.Contains(t, body, `"n":3,"phase":"stable","min_version":0,"change":null,"partitions":[{"id":0,"owners":[`, "without a change")
	assert.NotContains(t, body, "pending", "without a change")
	f.layout.Store(changing(t, f))
	left := 12.5
	r.progress = &api.RingProgress{
		Ring: 2, Phase: "transferring", SinceS: 3, Adds: []string{"n4"}, Removes: []string{},
		Lost:     []string{},
		WaitsFor: []string{}, BytesDone: 10, BytesTotal: 100, Rate: 7, RemainingS: &left,
		Nodes: []api.NodeProgress{
			{Name: "n4", ID: strings.Repeat("4", 32), State: "joining", Health: "alive", Ring: 2, ReplicaGroupsLeft: 5, ReplicaGroups: 12},
		},
	}
	_, body = checked(t, "GET", url+"/v1/cluster/ring", "")
	var got struct {
		Ring       uint64
		Phase      string
		Change     *api.RingProgress
		Partitions []struct{ Owners, Pending []string }
	}
	require.NoError(t, json.Unmarshal([]byte(body), &got))
	assert.EqualValues(t, 2, got.Ring)
	assert.EqualValues(t, "transferring", got.Phase)
	require.NotNil(t, got.Change, body)
	assert.NotNil(t, got.Change.Removes, body)
	assert.NotNil(t, got.Change.WaitsFor, body)
	assert.Equal(t, left, *got.Change.RemainingS)
	moved := 0
	for p, one := range got.Partitions {
		gains := len(f.layout.Load().NewOwners(p, 3)) > 0
		if gains {
			assert.Contains(t, one.Pending, "n4", "partition %d", p)
		} else {
			assert.NotContains(t, one.Pending, "n4", "partition %d", p)
		}
		assert.Len(t, one.Owners, 3, "partition %d", p)
		if one.Pending != nil {
			assert.Len(t, one.Pending, 3, "partition %d", p)
		}
		if gains {
			moved++
		}
	}
	assert.Positive(t, moved, "partitions that get another owner")
	assert.Less(t, moved, len(got.Partitions), "partitions that get another owner")
	_, _, err := r.StartChange(t.Context(), api.RingChange{Add: []string{"n4"}})
	assert.NoError(t, err)
}

// A node without a ring rejects ring changes.
func TestRingChangeWithoutARing(t *testing.T) {
	url, f, _ := serveRing(t)
	f.layout.Store(nil)
	for _, q := range []struct{ method, path, body string }{
		{"POST", "/v1/cluster/ring", `{"add":["n4"]}`},
		{"DELETE", "/v1/cluster/ring/change", ""},
		{"PUT", "/v1/cluster/ring/limit", `{"bytes_per_s":0}`},
		{"GET", "/v1/cluster/safe-to-stop?node=n1", ""},
		{"GET", "/v1/cluster/ring", ""},
	} {
		resp, body := fetch(t, q.method, url+q.path, q.body)
		assert.Equal(t, 503, resp.StatusCode, "%s %s", q.method, q.path)
		assert.Contains(t, body, "not_ready", "%s %s", q.method, q.path)
	}
}
