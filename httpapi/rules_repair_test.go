package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func post(target, body string, header ...string) Request {
	return Request{Method: http.MethodPost, Target: target, Body: []byte(body), Header: header}
}

// partitions returns the number of partitions.
func (c *client) partitions() int {
	c.t.Helper()
	var ring struct{ Partitions []json.RawMessage }
	err := json.Unmarshal(c.want(200, get("/v1/cluster/ring")).Body, &ring)
	require.NoError(c.t, err, "no partitions")
	require.NotEmpty(c.t, ring.Partitions, "no partitions")
	return len(ring.Partitions)
}

// testRepair runs a repair on every node. Nothing is damaged, so each must succeed.
func testRepair(c *client) {
	bucket := fresh("repair-")
	for i := range 20 {
		c.want(200, put(fmt.Sprintf("/v1/kv/%s/%d?w=all", bucket, i), "1"))
	}
	count := c.partitions()
	for node := range c.nodes {
		for _, target := range []string{
			"/v1/repair", "/v1/repair?partition=0", fmt.Sprintf("/v1/repair?partition=%d", count-1),
		} {
			a := c.at(node, post(target, ""))
			require.Equal(c.t, 200, a.Status, target)
			require.Equal(c.t, ndjson, a.Header.Get("Content-Type"), target)
			c.checkProgress(target, a.Body)
		}
	}
	for target, detail := range map[string]string{
		"/v1/repair?partition=-1": "partition=", "/v1/repair?partition=x": "partition=",
		"/v1/repair?partition=": "partition=", "/v1/repair?partition=01": "partition=",
		"/v1/repair?partition=1.0": "partition=", "/v1/repair?partition": "partition=",
		"/v1/repair?partition=99999999999999999999":   "partition=",
		fmt.Sprintf("/v1/repair?partition=%d", count): fmt.Sprintf("0 to %d", count-1),
		"/v1/repair?partition=1&partition=1":          "twice", "/v1/repair?x=1": "unknown",
	} {
		c.refused(post(target, ""), detail)
	}
	c.refused(post("/v1/repair", `{"partition":3}`), "no body")
	a := c.at(0, Request{Method: "POST", Target: "/v1/repair?partition=0", NoBody: true})
	assert.Equal(c.t, 200, a.Status, "without a body: %s", a.Body)
}

// checkProgress checks the progress lines of a repair in an undamaged cluster.
func (c *client) checkProgress(what string, body []byte) {
	c.t.Helper()
	type step struct {
		Partitions, Total int
		Seconds           float64
		Error             string
		Done, OK          bool
	}
	var last step
	for line := range bytes.Lines(body) {
		if last.Done {
			c.t.Errorf("%s: a line after the last: %s", what, line)
		}
		var s step
		if err := json.Unmarshal(line, &s); err != nil {
			c.t.Fatalf("%s: %v: %s", what, err, line)
		}
		assert.Empty(c.t, s.Error, "%s: %s", what, line)
		assert.GreaterOrEqual(c.t, s.Seconds, last.Seconds, "%s: %s", what, line)
		assert.GreaterOrEqual(c.t, s.Partitions, 0, "%s: %s", what, line)
		assert.LessOrEqual(c.t, s.Partitions, s.Total, "%s: %s", what, line)
		last = s
	}
	assert.True(c.t, last.Done, "%s must end with done: %+v", what, last)
	assert.True(c.t, last.OK, "%s must end with ok: %+v", what, last)
}

func testHints(c *client) {
	read := func(a Response) (v struct {
		Paused, Known *bool
		Targets       []struct {
			Target, ID string
			Count      int
		}
	},
	) {
		c.t.Helper()
		require.NoError(c.t, json.Unmarshal(a.Body, &v), short(string(a.Body)))
		require.NotNil(c.t, v.Paused, short(string(a.Body)))
		require.NotNil(c.t, v.Known, short(string(a.Body)))
		require.NotNil(c.t, v.Targets, short(string(a.Body)))
		return v
	}
	for node := range c.nodes {
		for _, want := range []bool{true, true, false, false} {
			a := c.at(node, post("/v1/hints", fmt.Sprintf(`{"paused": %t}`, want)))
			require.Equal(c.t, 200, a.Status, "paused=%t", want)
			require.Equal(c.t, want, *read(a).Paused, "paused=%t", want)
			got := read(c.at(node, get("/v1/hints")))
			assert.Equal(c.t, want, *got.Paused, "GET after paused=%t", want)
		}
	}
	for _, body := range []string{
		"", "{}", "null", "true", `"paused"`, "[]", `{"paused":1}`, `{"paused":"true"}`,
		`{"paused":null}`, `{"paused":{}}`, `{"Paused":true}`, `{"paused":true,"x":1}`,
		`{"paused":true,"paused":true}`, `{"paused":true}{}`, `{"paused":true`, `{"pause":true}`,
	} {
		c.refused(post("/v1/hints", body), "paused")
	}
	c.refused(get("/v1/hints?x=1"), "unknown")
	c.refused(post("/v1/hints?paused=true", `{"paused":true}`), "unknown")
}

func testTombstones(c *client) {
	bucket := fresh("tombstones-")
	c.want(200, put("/v1/kv/"+bucket+"/k?w=all", "1"))
	c.want(200, del("/v1/kv/"+bucket+"/k?w=all"))
	for node := range c.nodes {
		var v struct {
			Waiting    *int64
			BlockedBy  *string `json:"blocked_by"`
			Partitions []struct{ Partition, N, Waiting int }
		}
		a := c.at(node, get("/v1/tombstones"))
		err := json.Unmarshal(a.Body, &v)
		require.NoError(c.t, err, "/v1/tombstones")
		require.Equal(c.t, 200, a.Status, "/v1/tombstones")
		require.NotNil(c.t, v.Waiting, "/v1/tombstones")
		require.NotNil(c.t, v.BlockedBy, "/v1/tombstones")
		require.NotNil(c.t, v.Partitions, "/v1/tombstones")
		var sum int64
		for _, p := range v.Partitions {
			sum += int64(p.Waiting)
		}
		if sum > *v.Waiting {
			c.t.Errorf("sum of waiting over the partitions: got %d, want at most %d: %s", sum, *v.Waiting, short(string(a.Body)))
		}
	}
	c.refused(get("/v1/tombstones?partition=1"), "unknown")
}

// testNodeStatus checks what a node reports about repair, its disk and its partitions.
func testNodeStatus(c *client) {
	bucket := fresh("debt-")
	for i := range 20 {
		c.want(200, put(fmt.Sprintf("/v1/kv/%s/%d?w=all", bucket, i), "1"))
	}
	count := c.partitions()
	type state struct {
		Partition, N int
		Root         string
		EqualS       *float64 `json:"sync_age_s"`
		Peers        []struct{ Node, Error string }
		Synced       *bool
	}
	type node struct {
		Repair, Disk, Tombstones map[string]any
		Merkle                   *[]state
	}
	for i := range c.nodes {
		var v node
		a := c.at(i, get("/v1/node"))
		require.NoError(c.t, json.Unmarshal(a.Body, &v), short(string(a.Body)))
		assert.NotNil(c.t, v.Repair, short(string(a.Body)))
		assert.NotNil(c.t, v.Disk, short(string(a.Body)))
		assert.NotNil(c.t, v.Tombstones, short(string(a.Body)))
		assert.Nil(c.t, v.Merkle)
		for _, target := range []string{"/v1/node?merkle=true", "/v1/node?merkle=false"} {
			v = node{}
			require.NoError(c.t, json.Unmarshal(c.at(i, get(target)).Body, &v), target)
			if strings.HasSuffix(target, "true") {
				require.NotNil(c.t, v.Merkle, target)
			} else {
				require.Nil(c.t, v.Merkle, target)
			}
			if v.Merkle == nil {
				continue
			}
			if len(*v.Merkle) == 0 {
				c.t.Errorf("%s lists no partition, though the node holds keys", target)
			}
			for _, p := range *v.Merkle {
				assert.GreaterOrEqual(c.t, p.Partition, 0, "%s: %+v", target, p)
				assert.Less(c.t, p.Partition, count, "%s: %+v", target, p)
				assert.Positive(c.t, p.N, "%s: %+v", target, p)
				assert.Len(c.t, p.Root, 16, "%s: %+v", target, p)
				assert.NotNil(c.t, p.Synced, "%s: %+v", target, p)
			}
		}
	}
	for _, query := range []string{
		"merkle=1", "merkle", "merkle=", "merkle=true&merkle=true", "partitions=true",
	} {
		c.refused(get("/v1/node?"+query), "")
	}
}
