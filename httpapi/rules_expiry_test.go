package httpapi

import (
	"encoding/json"
	"net/http"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// expires returns the expiry in a response, or the zero time if it has none. All versions in the
// response must agree.
func (c *client) expires(a Response) time.Time {
	c.t.Helper()
	var v struct {
		Expires  string
		Modified time.Time
		Values   []struct{ Expires string }
	}
	if err := json.Unmarshal(a.Body, &v); err != nil {
		c.t.Fatalf("%v: %s", err, short(string(a.Body)))
	}
	for _, s := range v.Values {
		if v.Expires == "" {
			v.Expires = s.Expires
		}
		if s.Expires != v.Expires {
			c.t.Errorf("expiry of a sibling: got %q, want %q: %s", s.Expires, v.Expires, short(string(a.Body)))
		}
	}
	if v.Expires == "" {
		return time.Time{}
	}
	at, err := time.Parse(time.RFC3339Nano, v.Expires)
	assert.NoError(c.t, err)
	return at
}

// wantTTL checks that the value in a response expires after ttl, or never if ttl is 0. It allows a
// minute of slack for slow machines.
func (c *client) wantTTL(a Response, ttl time.Duration, what string) {
	c.t.Helper()
	if ttl == 0 {
		assert.Zero(c.t, c.expires(a), what)
		return
	}
	assert.WithinDuration(c.t, time.Now().Add(ttl), c.expires(a), time.Minute, what)
}

// testExpiry writes values with a TTL, which comes from the request or else from the bucket.
func testExpiry(c *client) {
	bucket := fresh("expiry-")
	path := "/v1/kv/" + bucket + "/k"
	for query, want := range map[string]time.Duration{
		"": 0, "?ttl=0": 0, "?ttl=0s": 0, "?ttl=1h": time.Hour, "?ttl=90m": 90 * time.Minute,
		"?ttl=7d": 168 * time.Hour, "?ttl=1d12h": 36 * time.Hour, "?ttl=2w": 336 * time.Hour,
		"?ttl=87600h": 87600 * time.Hour, "?ttl=1h&return=value": time.Hour,
	} {
		for _, a := range []Response{
			c.want(200, put(path+query, "1")), c.want(200, get(path)),
			c.want(200, get(path+"?r=all")),
		} {
			c.wantTTL(a, want, "PUT "+query)
		}
	}
	const exact = "2200-01-31T00:00:00.123456789Z"
	c.want(200, put(path+"?expires="+exact, "1"))
	assert.Equal(c.t, exact, c.expires(c.want(200, get(path+"?r=all"))).Format(time.RFC3339Nano))
	c.refused(put(path+"?ttl=0&expires="+exact, "1"), "only one")
	c.refused(put(path+"?expires=1970-01-01T00:00:00Z", "1"), "between the years")
	c.refused(put(path+"?expires=9999-01-01T00:00:00Z", "1"), "between the years")
	c.refused(patch(path+"?expires="+exact, "{}"), "expires")
	c.want(200, put(path+"?expires=2020-01-31T00:00:00Z", "1"))
	c.want(404, get(path+"?r=all"))

	// The responses agree to the nanosecond, and so does a listing with values.
	wrote, read := c.expires(c.want(200, put(path+"?ttl=2h", "1"))),
		c.expires(c.want(200, get(path+"?r=all")))
	if !wrote.Equal(read) {
		c.t.Errorf("PUT says %v, GET %v", wrote, read)
	}
	a := c.want(200, get("/v1/kv/"+bucket+"?values=true"))
	assert.Contains(c.t, string(a.Body), `"expires":"`+read.Format("2006-01-02T15:04:05.000000000Z"), "the listing does not say %v", read)
	a = c.want(200, get("/v1/explain/"+bucket+"/k"))
	assert.Contains(c.t, string(a.Body), `"expires":"`, "explain says nothing of expiry")
	// A tombstone has no expiry, whatever the parameters of the delete.
	if a := c.want(200, del(path+"?ttl=1h")); !c.expires(a).IsZero() {
		c.t.Errorf("a delete expires: %s", a.Body)
	}
	c.want(404, get(path))

	// The bucket's TTL applies to writes that have none.
	a = c.at(0, put("/v1/buckets/"+bucket, `{"ttl":"3h"}`))
	require.Equal(c.t, 200, a.Status, "set ttl: %s", a.Body)
	for query, want := range map[string]time.Duration{
		"": 3 * time.Hour, "?ttl=0": 0, "?ttl=1h": time.Hour,
	} {
		c.wantTTL(c.at(0, put(path+query, "1")), want, "in a bucket with ttl=3h, PUT "+query)
	}
	c.testExpiredValues()
}

// testExpiredValues lets values expire, both alone and beside a sibling that does not.
func (c *client) testExpiredValues() {
	bucket := fresh("end-")
	alone, beside := "/v1/kv/"+bucket+"/alone", "/v1/kv/"+bucket+"/beside"
	c.want(200, put(beside+"?w=all", "stays", "Rondo-Context", "none"))
	c.want(200, put(beside+"?w=all&ttl=1s", "goes", "Rondo-Context", "none"))
	a := c.want(200, put(alone+"?w=all&ttl=1s", "goes"))
	end := c.expires(a)
	before := c.do(get(beside))
	for {
		asked := time.Now()
		a = c.do(Request{Method: http.MethodGet, Target: alone})
		if a.Status == 404 {
			break
		}
		require.Equal(c.t, 200, a.Status, "%s", a.Body)
		require.LessOrEqual(c.t, asked.Sub(end), 10*time.Second, "the value is readable after it expired")
		time.Sleep(20 * time.Millisecond)
	}
	var p Problem
	json.Unmarshal(a.Body, &p)
	assert.Equal(c.t, "deleted", p.Reason, "an expired key")
	assert.NotEmpty(c.t, a.Header.Get("Rondo-Context"), "an expired key")
	c.want(404, Request{Method: "HEAD", Target: alone})
	c.want(404, get(alone+"?raw=true"))
	c.siblings(beside, "stays")
	after := c.do(get(beside, "If-None-Match", before.Header.Get("ETag")))
	if before.Header.Get("Rondo-Siblings") == "2" {
		assert.Equal(c.t, 200, after.Status, "the ETag must change when a sibling expires")
	}
	// A new write supersedes the expired version.
	c.want(200, put(alone, "again", "Rondo-Context", a.Header.Get("Rondo-Context")))
	c.siblings(alone, "again")
	if a := c.do(get(alone)); !c.expires(a).IsZero() {
		c.t.Errorf("a write without ttl expires: %s", a.Body)
	}
}

// testSloppyQuorum requests a sloppy quorum while all owners are up, so no fallback replica is
// used.
func testSloppyQuorum(c *client) {
	bucket := fresh("fallbacks-")
	path := "/v1/kv/" + bucket + "/k"
	a := c.at(0, put("/v1/buckets/"+bucket, `{"sloppy":true}`))
	require.Equal(c.t, 200, a.Status, "set sloppy: %s", a.Body)
	for _, query := range []string{
		"?receipt=full", "?receipt=full&sloppy=true", "?receipt=full&sloppy=false",
		"?receipt=full&sloppy=true&consistency=all",
	} {
		for _, a := range []Response{
			c.want(200, put(path+query, "1")), c.want(200, get(path+query)),
			c.want(200, del(path+query)),
		} {
			r := c.decode(a).Receipt
			assert.Zero(c.t, r.Fallbacks, query)
			assert.GreaterOrEqual(c.t, r.Replied+r.Acked, r.Required, query)
			for _, replica := range r.Replicas {
				assert.Equal(c.t, "owner", replica.Role, query)
			}
		}
	}
}
