package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// --all queries every member, and reports those that are down.
func TestAllNodes(t *testing.T) {
	a, b := newFake(t), newFake(t)
	a.peers = map[string]*fake{"a2": b, "a3": nil, "a4": nil}
	cluster := `{"cluster":"shop","ring":1,"members":[
 {"name":"n1","id":"a1","http":"10.255.255.1:7070","state":"member","health":"alive"},
 {"name":"n2","id":"a2","http":"10.255.255.2:7070","state":"member","health":"alive"},
 {"name":"n3","id":"a3","http":"127.0.0.1:1","state":"member","health":"dead"},
 {"name":"n4","id":"a4","http":"","state":"member","health":"dead"}]}`
	for i, f := range []*fake{a, b} {
		for path, page := range fixtures() {
			f.pages[path] = page
		}
		f.pages["/v1/cluster"] = cluster
		f.pages["/v1/node"] = fmt.Sprintf(`{"name":"n%[1]d","id":"a%[1]d","ready":true,`+
			`"repair":{"max_sync_age_s":%[1]d}}`, i+1)
		f.pages["POST /v1/repair"] = f.pages["POST /v1/repair?partition=3"]
	}
	for _, test := range []struct {
		args string
		code int
		want []string // lines begin so, each once
	}{
		{"status --all", 1, []string{"n1    1s ago", "n2    2s ago", "n3    -", "No response from n3: it is down", "No response from n4: it is down"}},
		{"status --all -o json", 1, []string{`"node":"n2"`, `"node":"n4"`}},
		{"status --all --partitions", 1, []string{"All partitions are empty.", "No response from n3: "}},
		{"hints --all", shell.ExitUnavailable, []string{"n1 stores 1,234 hints.", "n2 stores 1,234 hints.", "No response from n3: ", "n2    n3"}},
		{"hints --all -o json", shell.ExitUnavailable, []string{`"node":"n1"`, `"node":"n4"`, `"node":"n3","error":"it is down`}},
		{"hints pause --all", shell.ExitUnavailable, []string{"n1 stores 0 hints or more", "n2 stores 0 hints or more"}},
		{"tombstones --all", shell.ExitUnavailable, []string{"n1    3", "n2    3", "No response from n4"}},
		{"tombstones --all -o json", shell.ExitUnavailable, []string{`"node":"n2"`}},
		{"repair --all", shell.ExitFailure, []string{"n1: in sync with all replicas: 2 of 2 comparisons", "n2: in sync with all replicas", "error: n3: it is down", "error: n4: it is down"}},
		{"repair --all -o json", shell.ExitFailure, []string{`{"node":"n1","partitions":2`, `{"node":"n2","partitions":2`}},
	} {
		stdout, stderr, code := rondo(t, a, "", strings.Fields(test.args)...)
		if code != test.code {
			t.Errorf("%s: got exit %d, want %d", test.args, code, test.code)
		}
		begin := "\n"
		if strings.HasSuffix(test.args, "json") {
			begin = ""
		}
		for _, want := range test.want {
			got := strings.Count("\n"+stdout+stderr, begin+want)
			assert.Equal(t, 1, got, "%s: got %d lines that begin with %q:\n%s%s", test.args, got, want, stdout, stderr)
		}
	}
}

// --all skips a removed node whose address a member now has, and a node that never joined.
func TestAllNodesSkipsNonMembers(t *testing.T) {
	a, b := newFake(t), newFake(t)
	a.peers = map[string]*fake{"a0": nil, "a2": b, "a3": nil}
	for i, f := range []*fake{a, b} {
		for path, page := range fixtures() {
			f.pages[path] = page
		}
		f.pages["/v1/cluster/health"] = `{"status":"healthy"}`
		f.pages["/v1/cluster/ring"] = `{"ring":4,"hash":"9f8e","partitions":[{"id":0,"owners":["n1",` +
			`"n2"]}]}`
		f.pages["/v1/cluster"] = fmt.Sprintf(`{"cluster":"shop","ring":4,"members":[
 {"name":"n1","id":"a1","http":"10.255.255.1:7070","state":"member","health":"alive"},
 {"name":"n2","id":"a0","http":%[1]q,"state":"none","health":"dead"},
 {"name":"n2","id":"a2","http":%[1]q,"state":"member","health":"alive"},
 {"name":"n3","id":"a3","http":"127.0.0.1:1","state":"none","health":"alive"}]}`,
			strings.TrimPrefix(b.url, "http://"))
		f.pages["/v1/node"] = fmt.Sprintf(`{"name":"n%[1]d","id":"a%[1]d","ready":true,`+
			`"repair":{"max_sync_age_s":%[1]d}}`, i+1)
		f.pages["POST /v1/repair"] = f.pages["POST /v1/repair?partition=3"]
	}
	for args, want := range map[string]string{
		"status --all": "n2    2s ago", "hints --all": "n2 stores 1,234 hints.",
		"tombstones --all": "n2    3", "repair --all": "n2: in sync with all replicas",
	} {
		stdout, stderr, code := rondo(t, a, "", strings.Fields(args)...)
		text := "\n" + stdout + stderr
		assert.Equal(t, shell.ExitOK, code, "%s:%s", args, text)
		assert.Equal(t, 1, strings.Count(text, "\n"+want), "%s: lines that begin with %q:%s", args, want, text)
		assert.NotContains(t, text, "it is down", "%s must not try to reach n3", args)
	}
}

// Behind a load balancer, consecutive requests reach different nodes.
func TestAllNodesThroughLoadBalancer(t *testing.T) {
	nodes := []*fake{newFake(t), newFake(t)}
	repairs := make([]atomic.Int32, len(nodes))
	for i, f := range nodes {
		f.peers = map[string]*fake{"a0": nodes[0], "a1": nodes[1]}
		f.pages["/v1/node"] = fmt.Sprintf(`{"name":"n%[1]d","id":"a%[1]d"}`, i)
		f.pages["/v1/cluster"] = `{"ring":1,"members":[{"name":"n0","id":"a0","state":"member"},{"name":"n1","id":"a1","state":"member"}]}`
		f.answer = func(r *http.Request, _ string) (int, string) {
			if r.URL.Path != "/v1/repair" {
				return 0, ""
			}
			repairs[i].Add(1)
			return http.StatusOK, `{"done":true,"ok":true}` + "\n"
		}
	}
	var requests atomic.Int32
	balancer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		nodes[min(requests.Add(1)-1, 1)].ServeHTTP(w, r) // only the first request reaches n0
	}))
	defer balancer.Close()

	_, stderr, code := rondo(t, nodes[0], "", "repair", "--all", "--node", balancer.URL)
	assert.Equal(t, shell.ExitOK, code, stderr)
	for i := range nodes {
		assert.EqualValues(t, 1, repairs[i].Load(), "repairs on n%d", i)
	}
}
