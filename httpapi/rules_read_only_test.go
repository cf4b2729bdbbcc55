package httpapi

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// readOnly makes the cluster read-only, or writable again, and waits until every node has the
// change.
func (c *client) readOnly(why string) {
	c.t.Helper()
	body, err := json.Marshal(map[string]string{"reason": why})
	require.NoError(c.t, err)
	var now api.ReadOnly
	read := func(a Response) {
		c.t.Helper()
		now = api.ReadOnly{}
		require.NoError(c.t, json.Unmarshal(a.Body, &now))
	}
	change := put("/v1/cluster/read-only", string(body))
	if why == "" {
		change = del("/v1/cluster/read-only")
	}
	read(c.want(200, change))
	end := time.Now() // all nodes know it, but for those that were too busy to say so
	if len(now.Unreachable) > 0 {
		end = end.Add(20 * time.Second)
	}
	for node := range c.nodes {
		poll.Until(c.t, fmt.Sprintf("node %d to hear of %s", node, body), time.Until(end), time.Millisecond, func() error {
			read(c.at(node, get("/v1/cluster/read-only")))
			return poll.Equal(why, now.Reason)
		})
	}
}

func testReadOnly(c *client) {
	bucket := fresh("closed-")
	path, settings := "/v1/kv/"+bucket, "/v1/buckets/"+bucket
	c.want(200, put(path+"/there", `{"a":1}`))
	const why = "we move to eu: write to https://eu.example:7070"
	c.readOnly(why)
	defer c.readOnly("")
	for _, r := range []Request{
		put(path+"/new", "1"),
		{Method: http.MethodPatch, Target: path + "/there", Body: []byte(`{"a":2}`)},
		del(path + "/there"),
		del(path + "?all=true"),
		put(settings, `{"ttl":"1h"}`),
		del(settings + "?drop=true"),
	} {
		var p Problem
		a := c.want(409, r)
		require.NoError(c.t, json.Unmarshal(a.Body, &p), "%s %s", r.Method, r.Target)
		assert.Equal(c.t, "read_only", p.Code, "%s %s", r.Method, r.Target)
		assert.Equal(c.t, why, p.Detail, "%s %s", r.Method, r.Target)
		assert.Equal(c.t, "not_applied", p.Outcome, "%s %s", r.Method, r.Target)
	}
	a := c.want(200, Request{Method: http.MethodPost, Target: path, Body: []byte(
		`[{"put":"new","value":1},{"get":"there"},{"delete":"there"},{"patch":"x","value":{}}]`,
	)})
	var all api.Results
	require.NoError(c.t, json.Unmarshal(a.Body, &all), "%s", a.Body)
	require.Len(c.t, all.Results, 4, "%s", a.Body)
	for i, r := range all.Results {
		if i == 1 {
			assert.Equal(c.t, 200, r.Status, "the read")
		} else {
			assert.Equal(c.t, api.CodeReadOnly, r.Code, "operation %d", i)
			assert.Equal(c.t, why, r.Detail, "operation %d", i)
		}
	}
	c.want(404, get(path+"/new"))
	got := c.want(200, get(path+"/there?raw=true")).Body
	assert.Equal(c.t, `{"a":1}`, string(got))
	c.readOnly("")
	c.want(200, put(path+"/new", "1"))
	for _, body := range []string{"", "{}", `{"reason":1}`, `{"reason":null}`, `{"who":""}`} {
		c.refused(put("/v1/cluster/read-only", body), "")
	}
}

// setReadOnly flips the read-only switch of a fake node. It may be called from any goroutine.
func setReadOnly(t *testing.T, f *replica, why string) {
	layout, err := f.layout.Load().WithPart(ring.ReadOnly, []byte(why))
	if err != nil {
		t.Error(err)
		return
	}
	f.layout.Store(layout)
}

// Read-only mode also stops requests that began earlier: an upload with a slow body, and a delete
// by prefix.
func TestReadOnlyStopsRunningRequests(t *testing.T) {
	f := newReplica(t)
	for i := range 3 * api.MaxPageKeys {
		f.objects[ring.NewKey("b", fmt.Sprint(i))] = oneValue("1")
	}
	end := func() { setReadOnly(t, f, "we move") }
	url, _ := serve(t, f, func(c *Config) { c.Coordinator = listings{f, end} })
	_, body := fetch(t, "DELETE", url+"/v1/kv/b?all=true", "")
	assert.Contains(t, body, fmt.Sprintf(`"deleted":%d,`, api.MaxPageKeys))
	assert.Contains(t, body, "we move")
	setReadOnly(t, f, "")
	slow, rest := io.Pipe()
	go func() {
		// Because of the Expect header, this returns only once the handler has started to read the body.
		_, _ = rest.Write([]byte("1"))
		end()
		_, _ = rest.Write([]byte("2"))
		_ = rest.Close()
	}()
	r, err := http.NewRequest(http.MethodPut, url+"/v1/kv/b/slow", slow)
	require.NoError(t, err)
	r.ContentLength = 2
	r.Header.Set("Expect", "100-continue")
	transport := &http.Transport{ExpectContinueTimeout: time.Minute, DisableKeepAlives: true}
	resp, err := transport.RoundTrip(r)
	require.NoError(t, err)
	defer resp.Body.Close()
	assert.Equal(t, http.StatusConflict, resp.StatusCode, "a slow body")
}

// A write that finishes after the cluster became read-only is not acknowledged, because a backup
// may have started without it.
func TestReadOnlyDuringWrite(t *testing.T) {
	f := newReplica(t)
	f.put = func(
		_ context.Context, _ ring.Key, _ request.Value, _ quorum.WriteOptions,
	) (quorum.WriteResult, error) {
		setReadOnly(t, f, "we move")
		return quorum.WriteResult{}, nil
	}
	url, _ := serve(t, f, nil)
	for _, r := range [][3]string{
		{"PUT", "/v1/kv/b/k", "1"},
		{"DELETE", "/v1/kv/b/k", ""},
		{"POST", "/v1/kv/b", `[{"put":"k","value":1}]`},
	} {
		setReadOnly(t, f, "")
		_, body := fetch(t, r[0], url+r[1], r[2])
		assert.Contains(t, body, `"outcome":"unknown"`, r[0])
		assert.Contains(t, body, "we move", r[0])
	}
}
