package httpapi

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/stretchr/testify/assert"
)

func testParameters(c *client) {
	bucket := fresh("params-")
	path := "/v1/kv/" + bucket + "/k"
	methods := []string{"PUT", "GET", "HEAD", "DELETE"}
	request := func(method, query string) Request {
		r := Request{Method: method, Target: path + "?" + query}
		if method == "PUT" {
			r.Body = []byte("1")
		}
		return r
	}
	for i, query := range []string{
		"", "&", "r=1", "r=2", "r=3", "r=one", "r=quorum", "r=all", "w=1", "w=2", "w=3", "w=one",
		"w=quorum", "w=all", "dw=0", "dw=1", "dw=one", "dw=quorum", "w=all&dw=all", "w=3&dw=3",
		"w=1&dw=0", "w=1&dw=1", "sloppy=false", "sloppy=true", "ttl=1h", "ttl=0", "ttl=0s",
		"ttl=87600h",
		"ttl=1h30m", "ttl=60s", "ttl=%31h", "consistency=one", "consistency=quorum",
		"consistency=all",
		"consistency=one&w=all&dw=all", "timeout=1s", "timeout=5000ms", "timeout=60s",
		"deadline=2200-02-28T23:59:59.5Z", "timeout=1m", "timeout=1.5s", "raw=false", "raw=true",
		"receipt=full", "return=value", "%72=1",
		"r=%31",
		"r=1&w=2&dw=1&sloppy=false&consistency=quorum&timeout=2s&raw=false&receipt=full&" +
			"return=value",
	} {
		// Use a new key that is on all replicas, so that a write replaces it on any coordinator,
		// and r=1 finds it.
		path = fmt.Sprintf("/v1/kv/%s/k%d", bucket, i)
		c.want(200, put(path+"?w=all", "1"))
		for _, method := range methods {
			c.want(200, request(method, query))
		}
	}
	path = "/v1/kv/" + bucket + "/k"
	// The minimum timeout is valid. Whether the request succeeds depends on the replicas.
	c.want(200, put(path, "1"))
	hurried := c.do(request("GET", "timeout=1ms"))
	assert.Contains(c.t, []int{200, 504}, hurried.Status, "timeout=1ms: %s", hurried.Body)
	for query, detail := range map[string]string{
		"r=0": "r=", "r=4": "4 > n=3", "r=7": "7 > n=3", "r=8": "r=", "r=-1": "r=", "r=two": "r=",
		"r=": "r=", "r": "r=", "r=01": "r=", "r=%2B1": "r=", "r=1.0": "r=", "r=ALL": "r=",
		"w=0": "w=", "w=4": "4 > n=3", "w=5": "5 > n=3", "w=none": "w=",
		"w=99999999999999999999": "w=",
		"dw=4":                   "4 > n=3", "dw=-0": "dw=", "dw=3": "3 > 2", "dw=all": "3 > 2",
		"w=1&dw=2":   "2 > 1",
		"w=2&dw=all": "3 > 2", "consistency=one&dw=quorum": "2 > 1", "sloppy=1": "sloppy",
		"sloppy=TRUE": "sloppy", "sloppy": "sloppy", "consistency=two": "consistency",
		"consistency=2": "consistency", "consistency=": "consistency", "timeout=0": "timeout",
		"timeout=0s": "timeout", "timeout=-1s": "timeout", "timeout=999us": "timeout",
		"timeout=61s": "timeout", "timeout=5": "timeout", "timeout=1h": "timeout",
		"timeout=":    "timeout",
		"timeout=abc": "timeout", "deadline=": "deadline", "deadline=5s": "deadline",
		"deadline=2200-01-01": "deadline", "deadline=1e9": "deadline", "timeout=1e9s": "timeout",
		"raw=1": "raw", "raw": "raw", "raw=yes": "raw", "receipt=short": "receipt",
		"receipt":    "receipt",
		"return=all": "return", "return=": "return", "r=1&r=1": "twice", "r=1&%72=2": "twice",
		"timeout=1s&timeout=2s": "twice", "x=1": "unknown", "R=1": "unknown", "n=3": "unknown",
		"limit=1": "unknown", "=1": "unknown", "r=1&": "", "pr=1": "unknown", "r=%zz": "percent",
		"%=1": "percent", "ttl=1": "ttl", "ttl=": "ttl", "ttl": "ttl", "ttl=3651d": "ttl",
		"ttl=-1h":   "ttl",
		"ttl=999ms": "ttl", "ttl=87600h0m1s": "ttl", "ttl=1e3s": "ttl", "ttl=never": "ttl",
		"ttl=1h&ttl=1h": "twice", "ttl=99999999999h": "ttl", "partition=1": "unknown",
		"values=true": "unknown", "prefix=a": "unknown", "r=1;w=1": "r=",
	} {
		if query == "r=1&" {
			continue
		}
		for _, method := range methods {
			c.refused(request(method, query), detail)
		}
	}
	// Explicit levels override "consistency".
	r := c.decode(c.want(200, put(path+"?consistency=all&w=1", "2"))).Receipt
	assert.Equal(c.t, 1, r.Required, "consistency=all&w=1")
	r = c.decode(c.want(200, get(path+"?consistency=all&r=2"))).Receipt
	if len(c.nodes) > 1 {
		assert.Equal(c.t, 2, r.Required, "consistency=all&r=2")
	}
}

func testReceipts(c *client) {
	path := "/v1/kv/" + fresh("receipts-") + "/k"
	w := c.decode(c.want(200, put(path+"?receipt=full", "1"))).Receipt
	assert.Equal(c.t, 3, w.N, "receipt of a write")
	assert.Equal(c.t, 2, w.Required, "receipt of a write")
	assert.GreaterOrEqual(c.t, w.Acked, 2, "receipt of a write")
	assert.GreaterOrEqual(c.t, w.Durable, 2, "receipt of a write")
	assert.Zero(c.t, w.Fallbacks, "receipt of a write")
	assert.NotZero(c.t, w.Ring, "receipt of a write")
	assert.NotEmpty(c.t, w.Coordinator, "receipt of a write")
	assert.GreaterOrEqual(c.t, len(w.Replicas), 2, "receipt of a write")
	r := c.decode(c.want(200, get(path+"?receipt=full"))).Receipt
	assert.Equal(c.t, 3, r.N, "receipt of a read")
	assert.Equal(c.t, 2, r.Required, "receipt of a read")
	assert.GreaterOrEqual(c.t, r.Replied, 2, "receipt of a read")
	assert.NotZero(c.t, r.Ring, "receipt of a read")
	assert.NotEmpty(c.t, r.Coordinator, "receipt of a read")
	assert.GreaterOrEqual(c.t, len(r.Replicas), 2, "receipt of a read")
	for _, replica := range r.Replicas {
		assert.NotEmpty(c.t, replica.Node, "replica %+v", replica)
		assert.Equal(c.t, "owner", replica.Role, "replica %+v", replica)
		assert.Equal(c.t, replica.Error == "", replica.OK, "replica %+v", replica)
	}
	r = c.decode(c.want(200, get(path))).Receipt
	assert.Nil(c.t, r.Replicas, "replicas are listed without receipt=full")
}

func testConditions(c *client) {
	path := "/v1/kv/" + fresh("conditions-") + "/k"
	for _, header := range []string{"If-Match", "If-None-Match", "If-Unmodified-Since"} {
		c.refused(put(path, "1", header, "*"), "Rondo-Context")
		c.refused(del(path, header, `"x"`), "Rondo-Context")
	}
	c.want(404, get(path, "If-None-Match", "*"))
	c.want(200, put(path, "1"))
	a := c.want(200, get(path))
	tag := a.Header.Get("ETag")
	assert.Regexp(c.t, `^".+"$`, tag)
	assert.NotEmpty(c.t, a.Header.Get("Last-Modified"), "Last-Modified")
	for _, header := range []string{tag, "*", "W/" + tag, `"x", ` + tag, `"x",W/"y" , W/` + tag} {
		for _, method := range []string{"GET", "HEAD"} {
			a := c.want(304, Request{
				Method: method, Target: path, Header: []string{"If-None-Match", header},
			})
			assert.Empty(c.t, a.Body, "304 to %s", header)
			assert.Equal(c.t, tag, a.Header.Get("ETag"), "304 to %s", header)
			assert.NotEmpty(c.t, a.Header.Get("Rondo-Context"), "304 to %s", header)
		}
		c.want(304, get(path+"?raw=true", "If-None-Match", header))
	}
	c.want(200, put(path, "2")) // mostly within the same second
	a = c.want(200, get(path, "If-Modified-Since", a.Header.Get("Last-Modified")))
	tag = a.Header.Get("ETag")
	for _, header := range []string{`"x"`, strings.Trim(tag, `"`), ""} {
		c.want(200, get(path, "If-None-Match", header))
	}
	c.want(200, put(path, "1"))
	assert.NotEqual(c.t, tag, c.want(200, get(path, "If-None-Match", tag)).Header.Get("ETag"), "the tag is the same after a write")
}

func testDeletes(c *client) {
	path := "/v1/kv/" + fresh("deletes-") + "/k"
	a := c.want(404, get(path))
	var p Problem
	json.Unmarshal(a.Body, &p)
	assert.Equal(c.t, "never_written", p.Reason, "a key that was never written")
	assert.Equal(c.t, "none", a.Header.Get("Rondo-Context"), "a key that was never written")
	c.want(200, del(path))
	a = c.want(404, get(path))
	json.Unmarshal(a.Body, &p)
	assert.Equal(c.t, "deleted", p.Reason, "a deleted key")
	assert.NotEmpty(c.t, a.Header.Get("Rondo-Context"), "a deleted key")
	assert.Equal(c.t, a.Header.Get("Rondo-Context"), p.Context, "a deleted key")
	c.want(200, put(path, "1", "Rondo-Context", a.Header.Get("Rondo-Context")))
	one := c.want(200, get(path)).Header.Get("Rondo-Context")
	c.want(200, put(path, "2", "Rondo-Context", "none"))
	// The delete removes only what its context covers. A live sibling beside the tombstone counts
	// as one value.
	c.want(200, del(path, "Rondo-Context", one))
	c.siblings(path, "2")
	c.want(200, get(path+"?raw=true"))
	c.want(200, del(path+"?receipt=full&return=value"))
	for _, query := range []string{"", "?raw=true", "?receipt=full"} {
		c.want(404, get(path+query))
	}
	c.want(404, Request{Method: "HEAD", Target: path})
	c.want(200, del(path))
	c.want(404, get(path))
}

func testHead(c *client) {
	path := "/v1/kv/" + fresh("head-") + "/k"
	for _, value := range []string{
		"", "1", strings.Repeat("x", 3000), strings.Repeat("\xff", 100_000),
	} {
		c.want(200, put(path, value))
		for _, query := range []string{"", "?raw=true", "?r=all"} {
			g, h := c.want(200, get(path+query)),
				c.want(200, Request{Method: "HEAD", Target: path + query})
			for _, name := range []string{
				"Content-Type", "Content-Length", "ETag", "Last-Modified", "Rondo-Context",
				"Rondo-Siblings",
			} {
				if name == "Content-Length" && query != "?raw=true" {
					continue
				}
				assert.Equal(c.t, g.Header.Get(name), h.Header.Get(name), "%s of HEAD, %d bytes%s", name, len(value), query)
			}
			if h.Header.Get("Content-Length") == "" {
				c.t.Errorf("HEAD%s of %d bytes has no Content-Length", query, len(value))
			}
		}
	}
}
