package httpapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// memberNames returns the names of the ring's members.
func (c *client) memberNames() []string {
	c.t.Helper()
	var cluster struct {
		Members []struct{ Name, State string }
	}
	require.NoError(c.t, json.Unmarshal(c.want(200, get("/v1/cluster")).Body, &cluster))
	var out []string
	for _, m := range cluster.Members {
		if m.State == "member" {
			out = append(out, m.Name)
		}
	}
	return out
}

// problem decodes the problem document of a response.
func (c *client) problem(a Response) (p Problem) {
	c.t.Helper()
	if err := json.Unmarshal(a.Body, &p); err != nil {
		c.t.Fatalf("not a problem document: %v: %s", err, short(string(a.Body)))
	}
	return p
}

// testRingChanges requests only changes that are not carried out, so the cluster keeps its ring.
func testRingChanges(c *client) {
	const target = "/v1/cluster/ring"
	for _, body := range []string{
		"", "{", "null", "[]", `"add"`, "{}", `{"dry_run":true}`, `{"add":[]}`,
		`{"add":[],"remove":[],"replace":[],"set":{},"dry_run":true}`, `{"add":"n4"}`,
		`{"add":null}`,
		`{"add":[null]}`, `{"add":[""]}`, `{"add":[4]}`, `{"add":["x"],"add":["y"]}`,
		`{"Add":["x"]}`,
		`{"remove":{"n1":true}}`, `{"add":["x"],"urgent":true}`, `{"add":["x"]} {}`,
		`{"add":["x"],"dry_run":1}`, `{"add":["x"],"dry_run":"true"}`,
		`{"add":["x"],"dry_run":null}`,
		`{"add":["x"],"plan":7}`, `{"add":["x"],"plan":null}`, "{\"add\":[\"\xff\"]}",
		`{"replace":{"old":"x","new":"y"}}`, `{"replace":[{"old":"x"}]}`,
		`{"replace":[{"new":"x"}]}`,
		`{"replace":[{"old":"x","new":""}]}`, `{"replace":[{"old":"x","new":"y","by":"z"}]}`,
		`{"replace":["x"]}`, `{"replace":[{"old":"x","old":"y","new":"z"}]}`, `{"replace":null}`,
		`{"replace":[{"old":null,"new":"y"}]}`, `{"set":[]}`, `{"set":null}`, `{"set":{"x":{}}}`,
		`{"set":{"x":null}}`, `{"set":{"":{"weight":1}}}`, `{"set":{"x":{"weight":0}}}`,
		`{"set":{"x":{"weight":1001}}}`, `{"set":{"x":{"weight":1.5}}}`,
		`{"set":{"x":{"weight":"1"}}}`,
		`{"set":{"x":{"weight":null}}}`, `{"set":{"x":{"zone":7}}}`, `{"set":{"x":{"zone":null}}}`,
		`{"set":{"x":{"zone":"` + strings.Repeat("z", 65) + `"}}}`,
		`{"set":{"x":{"weight":1,"weight":2}}}`, `{"set":{"x":{"weight":1},"x":{"weight":2}}}`,
		`{"set":{"x":{"colour":"red"}}}`,
	} {
		c.refused(post(target, body), "")
	}
	c.refused(post(target+"?dry_run=true", `{"add":["x"]}`), "unknown")
	c.refused(post(target+"?timeout=61s", `{"add":["x"]}`), "timeout")
	c.refused(del(target+"/change?x=1"), "unknown")
	large := fmt.Sprintf(`{"add":["%s"]}`, strings.Repeat("x", 64<<10))
	c.want(413, post(target, large))
	for _, body := range []string{
		"", "{}", "null", "1024", `{"bytes_per_s":-1}`, `{"bytes_per_s":1}`, `{"bytes_per_s":1023}`,
		`{"bytes_per_s":"1024"}`, `{"bytes_per_s":1e6}`, `{"bytes_per_s":2048.5}`,
		`{"bytes_per_s":99999999999999999999}`, `{"bytes_per_s":null}`, `{"limit":1024}`,
		`{"bytes_per_s":1024,"bytes_per_s":0}`, `{"bytes_per_s":1024,"x":1}`,
	} {
		c.refused(put(target+"/limit", body), "")
	}
	c.refused(put(target+"/limit?x=1", `{"bytes_per_s":0}`), "unknown")
	c.want(413, put(target+"/limit", strings.Repeat(" ", 65<<10)))

	names := c.memberNames()

	c.testRefusedChanges(target, names)

	var ring struct {
		Phase      *string
		MinVersion *uint64 `json:"min_version"`
	}
	for node := range c.nodes {
		a := c.at(node, get(target))
		require.NoError(c.t, json.Unmarshal(a.Body, &ring), short(string(a.Body)))
		require.NotNil(c.t, ring.Phase, short(string(a.Body)))
		assert.Equal(c.t, "stable", *ring.Phase, short(string(a.Body)))
		assert.NotNil(c.t, ring.MinVersion, short(string(a.Body)))
	}
	p := c.problem(c.want(409, del(target+"/change")))
	assert.Equal(c.t, "conflict", p.Code, "cancel without a change")
	assert.Equal(c.t, "not_applied", p.Outcome, "cancel without a change")
	for _, limit := range []int{1024, 32 << 20, 0} {
		var limited struct {
			Limit  int `json:"bytes_per_s"`
			Nodes  []string
			Failed map[string]string
		}
		a := c.want(200, put(target+"/limit", fmt.Sprintf(`{"bytes_per_s":%d}`, limit)))
		require.NoError(c.t, json.Unmarshal(a.Body, &limited), "%s", a.Body)
		assert.Equal(c.t, limit, limited.Limit, "%s", a.Body)
		assert.NotEmpty(c.t, limited.Nodes, "%s", a.Body)
		assert.NotNil(c.t, limited.Failed, "%s", a.Body)
	}
}

// testRefusedChanges requests an impossible change: removing all but two members, which is fewer
// than the default n.
func (c *client) testRefusedChanges(target string, names []string) {
	if len(names) < 3 {
		c.t.Fatalf("members %v: want 3 or more", names)
	}
	remove, err := json.Marshal(names[2:])
	require.NoError(c.t, err)
	var answer struct {
		DryRun bool `json:"dry_run"`
		Plan   struct {
			Ring, Partitions int
			Nodes            []struct{ Name, State string }
			Refused          []string
		}
	}
	for node := range c.nodes {
		a := c.at(node, post(target, fmt.Sprintf(`{"remove":%s,"dry_run":true}`, remove)))
		assert.Equal(c.t, 200, a.Status, short(string(a.Body)))
		require.NoError(c.t, json.Unmarshal(a.Body, &answer), short(string(a.Body)))
		assert.True(c.t, answer.DryRun, short(string(a.Body)))
		assert.NotEmpty(c.t, answer.Plan.Refused, short(string(a.Body)))
		p := c.problem(c.at(node, post(target, fmt.Sprintf(`{"remove":%s}`, remove))))
		assert.Equal(c.t, 409, p.Status, "a refused change: %+v", p)
		assert.Equal(c.t, "conflict", p.Code, "a refused change: %+v", p)
		assert.NotEmpty(c.t, p.Reasons, "a refused change: %+v", p)
		assert.Equal(c.t, "not_applied", p.Outcome, "a refused change: %+v", p)
	}
	nobody := fresh("nobody-")
	for _, body := range []string{
		`{"add":["%s"]}`, `{"remove":["%s"]}`, `{"remove":["%s"],"dry_run":true}`,
		`{"set":{"%s":{"weight":2}}}`, `{"replace":[{"old":"` + names[0] + `","new":"%s"}]}`,
	} {
		p := c.problem(c.want(404, post(target, fmt.Sprintf(body, nobody))))
		assert.Equal(c.t, "node_not_found", p.Code, "%s of nobody", body)
		assert.Contains(c.t, p.Detail, nobody, "%s of nobody", body)
		assert.Equal(c.t, "not_applied", p.Outcome, "%s of nobody", body)
	}
}

func testSafeToStop(c *client) {
	const target = "/v1/cluster/safe-to-stop"
	for _, query := range []string{
		"", "?", "?node=", "?node", "?node=a&node=b", "?node=a&x=1", "?name=n1",
		"?node=a&timeout=0",
	} {
		c.refused(get(target+query), "")
	}
	names := c.memberNames()

	p := c.problem(c.want(404, get(target+"?node="+fresh("nobody-"))))
	assert.Equal(c.t, "node_not_found", p.Code, "a node that is not there")
	for node := range c.nodes {
		for _, name := range names { // either answer is right: it says which, and why
			a := c.at(node, get(target+"?node="+url.QueryEscape(name)))
			switch a.Status {
			case http.StatusOK:
				var s struct {
					Node    string
					Safe    bool
					Reasons *[]string
				}
				require.NoError(c.t, json.Unmarshal(a.Body, &s), "%s", a.Body)
				assert.Equal(c.t, name, s.Node, "%s", a.Body)
				assert.True(c.t, s.Safe, "%s", a.Body)
				require.NotNil(c.t, s.Reasons, "%s", a.Body)
				assert.Empty(c.t, *s.Reasons, "%s", a.Body)
			case http.StatusConflict:
				p := c.problem(a)
				assert.Equal(c.t, "conflict", p.Code, "%s", a.Body)
				assert.NotEmpty(c.t, p.Reasons, "%s", a.Body)
				assert.Contains(c.t, p.Detail, name)
			default:
				c.t.Errorf("safe-to-stop of %s: %d %s", name, a.Status, short(string(a.Body)))
			}
		}
	}
}
