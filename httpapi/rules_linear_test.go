package httpapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// registers creates a linearizable bucket, and returns the path of its keys.
func (c *client) registers() string {
	c.t.Helper()
	bucket := fresh("registers-")
	c.want(200, put("/v1/buckets/"+bucket, `{"consistency":"linearizable"}`))
	return "/v1/kv/" + bucket + "/"
}

func patch(target, body string, header ...string) Request {
	return Request{Method: http.MethodPatch, Target: target, Body: []byte(body), Header: header}
}

// revision returns the revision of a response. It must be the same in all headers and fields, and
// greater than the previous one.
func (c *client) revision(a Response, last uint64) uint64 {
	c.t.Helper()
	o := c.decode(a)
	n, err := strconv.ParseUint(o.Context, 10, 63)
	assert.NoError(c.t, err, "%s", a.Body)
	assert.Greater(c.t, n, last, "%s", a.Body)
	assert.Equal(c.t, `"`+o.Context+`"`, a.Header.Get("ETag"), "%s", a.Body)
	assert.Equal(c.t, o.Context, a.Header.Get("Rondo-Context"), "%s", a.Body)
	if o.Version != "" {
		assert.Equal(c.t, o.Context, o.Version, "%s", a.Body)
	}
	if len(o.Values) > 0 {
		assert.Equal(c.t, o.Context, o.Values[0].Version, "%s", a.Body)
	}
	return n
}

func testLinearizable(c *client) {
	path := c.registers()
	bucket := strings.TrimSuffix(strings.TrimPrefix(path, "/v1/kv/"), "/")
	settings := "/v1/buckets/" + bucket
	a := c.want(200, get(settings))
	assert.Contains(c.t, string(a.Body), `"consistency":"linearizable"`)
	for _, with := range []string{
		`"r":1`, `"w":"all"`, `"dw":0`, `"sloppy":true`,
	} {
		c.refused(put("/v1/buckets/"+fresh("bad-"), `{"consistency":"linearizable",`+with+`}`), "majority")
	}
	for _, with := range []string{`"resolve":"lww"`, `"resolve":"merge"`} {
		c.refused(put("/v1/buckets/"+fresh("bad-"), `{"consistency":"linearizable",`+with+`}`), `"resolve":"siblings"`)
	}
	c.refused(put(settings, `{"consistency":"strong"}`), "linearizable")
	reported := string(c.want(200, get(settings)).Body)
	assert.NotContains(c.t, reported, "resolve")
	c.want(200, put(settings, reported))
	c.want(200, put(settings, `{"consistency":"linearizable","resolve":"siblings"}`)) // as in older backups

	last := c.revision(c.want(200, put(path+"k", `{"left":3}`)), 0)
	assert.Equal(c.t, last, c.revision(c.want(200, get(path+"k")), last-1), "revision of a read after the write")
	a = c.want(200, patch(path+"k?return=value", `{"left":{"$add":-1},"by":"ann"}`))
	last = c.revision(a, last)
	assert.Equal(c.t, `{"by":"ann","left":2}`, string(c.decode(a).Values[0].Value))
	last = c.revision(c.want(200, del(path+"k")), last)
	c.want(404, get(path+"k"))
	last = c.revision(c.want(200, put(path+"k", "1")), last)
	c.want(409, patch(path+"k", `{"left":1}`)) // a number has no members
	tag := `"` + strconv.FormatUint(last, 10) + `"`
	c.want(304, get(path+"k", "If-None-Match", tag))
	c.want(200, get(path+"k", "If-None-Match", `"`+strconv.FormatUint(last-1, 10)+`"`))
	explained := string(c.want(200, get("/v1/explain/"+bucket+"/k")).Body)
	if want := fmt.Sprintf(`"clock":[{"version":"%d","contiguous":true}]`, last); !strings.Contains(explained, want) {
		c.t.Errorf("want %s: %s", want, explained)
	}
	for _, query := range []string{"r=1", "sloppy=true", "consistency=all"} {
		c.refused(get(path+"k?"+query), "majority")
	}
	for _, query := range []string{"w=1", "dw=1", "sloppy=true", "consistency=one"} {
		c.refused(put(path+"k?"+query, "1"), "majority")
	}
	a = c.want(409, put(settings, `{}`))
	assert.NotEmpty(c.t, a.Body, "a bucket with keys became an ordinary one")
	ordinary := fresh("ordinary-")
	c.want(200, put("/v1/kv/"+ordinary+"/k", "1"))
	c.want(409, put("/v1/buckets/"+ordinary, `{"consistency":"linearizable"}`))

	// In a batch, each operation has its own condition.
	now := strconv.FormatUint(last, 10)
	body := fmt.Sprintf(`[{"get":"k"},{"put":"new","value":1,"context":"none"},` +
		`{"patch":"counter","value":{"n":{"$add":2}}},{"delete":"none","context":"1"}]`)
	var out api.Results
	a = c.want(200, Request{
		Method: http.MethodPost, Target: strings.TrimSuffix(path, "/"), Body: []byte(body),
		Header: []string{"Content-Type", "application/json"},
	})
	require.NoError(c.t, json.Unmarshal(a.Body, &out), "%s", a.Body)
	require.Len(c.t, out.Results, 4, "%s", a.Body)
	assert.Equal(c.t, now, out.Results[0].Context, "%s", a.Body)
	assert.Equal(c.t, 200, out.Results[1].Status, "%s", a.Body)
	assert.Equal(c.t, out.Results[1].Context, out.Results[1].Version, "%s", a.Body)
	assert.Equal(c.t, 200, out.Results[2].Status, "%s", a.Body)
	assert.Equal(c.t, api.CodePreconditionFailed, out.Results[3].Code, "%s", a.Body)
	c.refused(Request{
		Method: http.MethodPost, Target: strings.TrimSuffix(path, "/"), Body: []byte("[]"),
		Header: []string{"If-Match", tag},
	}, "each operation")
}

// wantPreconditionFailed sends a write whose condition is not met, and checks that the response has
// the current revision, or none if that is "".
func (c *client) wantPreconditionFailed(r Request, revision string) {
	c.t.Helper()
	a := c.want(412, r)
	var p Problem
	if revision == "" {
		revision = api.NoContext
	}
	revision = `"` + revision + `"`
	json.Unmarshal(a.Body, &p)
	assert.Equal(c.t, string(api.CodePreconditionFailed), p.Code, "%s %s %q", r.Method, r.Target, r.Header)
	assert.Equal(c.t, string(api.NotApplied), p.Outcome, "%s %s %q", r.Method, r.Target, r.Header)
	assert.Equal(c.t, revision, a.Header.Get("ETag"), "%s %s %q", r.Method, r.Target, r.Header)
	assert.Equal(c.t, strings.Trim(revision, `"`), p.Context, "%s %s %q", r.Method, r.Target, r.Header)
}

func testWriteConditions(c *client) {
	path := c.registers() + "k"
	c.wantPreconditionFailed(put(path, "0", "If-Match", `"1797000000000000001"`), "")
	first := c.decode(c.want(200, put(path, "1", "If-None-Match", "*"))).Context
	c.wantPreconditionFailed(put(path, "2", "If-None-Match", "*"), first)
	c.wantPreconditionFailed(patch(path, "{}", "Rondo-Context", "none"), first)
	second := c.decode(c.want(200, put(path, "2", "If-Match", `W/"`+first+`"`))).Context
	for _, r := range []Request{
		put(path, "3", "If-Match", `"`+first+`"`), del(path, "If-Match", first),
		put(path, "3", "Rondo-Context", first), put(path+"?context="+first, "3"),
		patch(path, "{}", "If-Match", `"`+first+`"`), del(path, "If-Match", `W/"`+first+`"`),
	} {
		c.wantPreconditionFailed(r, second)
	}
	third := c.decode(c.want(200, put(path, `{"n":1}`, "Rondo-Context", second))).Context
	c.want(200, del(path+"?context="+third))
	c.wantPreconditionFailed(put(path, "4", "If-Match", `"`+third+`"`), "")
	now := c.decode(c.want(200, put(path, "5", "If-None-Match", "*"))).Context

	for _, one := range []struct{ name, value, says string }{
		{"If-Match", `W/`, "as it was received"},
		{"If-Match", `"5f0c81d25f0c81d2"`, "as it was received"},
		{"If-Match", `"` + now + `", "1"`, "as it was received"},
		{"If-Match", `"*"`, "as it was received"},
		{"If-Match", "", "as it was received"},
		{"If-Match", `"99999999999999999999"`, "context"},
		{"If-None-Match", `"` + now + `"`, "can only be *"},
		{"If-Unmodified-Since", "Thu, 24 Dec 2026 09:49:49 GMT", "If-Match"},
		{"Rondo-Context", "AReXnP49hc0WAQAAAAAAAAChAQCvDB19t02ghg", "read this key"},
	} {
		c.refused(put(path, "6", one.name, one.value), one.says)
		c.refused(del(path, one.name, one.value), one.says)
	}
	for _, two := range [][]string{
		{"If-Match", `"` + now + `"`, "If-None-Match", "*"},
		{"If-Match", `"` + now + `"`, "Rondo-Context", now},
		{"If-None-Match", "*", "Rondo-Context", "none"},
		{"If-Match", `"` + now + `"`, "If-Match", `"` + now + `"`},
	} {
		c.refused(put(path, "6", two...), "several conditions")
	}
	c.holds(path, "5")

	// Other buckets reject these headers, and the error names the alternative.
	ordinary := "/v1/kv/" + fresh("ordinary-") + "/k"
	for _, header := range [][]string{
		{"If-Match", `"1"`}, {"If-None-Match", "*"}, {"Idempotency-Key", requestID(time.Now())},
	} {
		c.refused(put(ordinary, "1", header...), "consistency=linearizable")
	}
	c.refused(put(ordinary, "1", "If-None-Match", "*", "Idempotency-Key", requestID(time.Now())), "If-None-Match: ")
	c.refused(put(ordinary, "1", "Idempotency-Key", requestID(time.Now())), "the header Idempotency-Key needs")
	c.refused(put(ordinary, "1", "Rondo-Context", now), "read this key")
	c.refused(get(ordinary, "Rondo-Context", now), "read this key")
	c.refused(put("/v1/buckets/"+fresh("b-"), "{}", "If-Match", `"1"`), "one key")
}

// holds checks the value of a key that has exactly one.
func (c *client) holds(path, want string) {
	c.t.Helper()
	if a := c.want(200, get(path+"?raw=true")); string(a.Body) != want {
		c.t.Errorf("%s is %s, want %s", path, a.Body, want)
	}
}

// requestID returns a UUID of version 7.
func requestID(at time.Time) string {
	ms := fmt.Sprintf("%012x", at.UnixMilli())
	return ms[:8] + "-" + ms[8:] + "-7000-8000-" + fresh("")
}

func testRepeatedRequests(c *client) {
	path := c.registers() + "k"
	for i, id := range []string{
		requestID(time.Now()), `"` + requestID(time.Now()) + `"`,
		"web3-7/" + requestID(time.Now()), `"a/b/` + requestID(time.Now()) + `"`,
		strings.ToUpper(requestID(time.Now().Add(30 * time.Second))),
	} {
		first := c.decode(c.want(200, patch(path, `{"n":{"$add":1}}`, "Idempotency-Key", id)))
		again := c.decode(c.want(200, patch(path, `{"n":{"$add":1}}`, "Idempotency-Key", id)))
		assert.False(c.t, first.Replayed, id)
		assert.True(c.t, again.Replayed, id)
		assert.Equal(c.t, first.Context, again.Context, id)
		c.holds(path, fmt.Sprintf(`{"n":%d}`, i+1))
	}
	// For a named client, only the latest request is remembered.
	old, next := "web3-8/"+requestID(time.Now().Add(-time.Second)), "web3-8/"+requestID(time.Now())
	c.want(200, patch(path, `{"n":{"$add":1}}`, "Idempotency-Key", next))
	a := c.want(409, patch(path, `{"n":{"$add":1}}`, "Idempotency-Key", old))
	assert.Contains(c.t, string(a.Body), `"outcome_expired"`)
	// On a retry, a condition that was met by the first attempt is not evaluated again.
	id, other := requestID(time.Now()), c.registers()+"k"
	c.want(200, put(other, "1", "If-None-Match", "*", "Idempotency-Key", id))
	c.want(200, put(other, "1", "If-None-Match", "*", "Idempotency-Key", id))
	for _, one := range []struct{ id, says string }{
		{"", "UUID"},
		{"x", "UUID"},
		{"/" + id, "UUID"},
		{strings.Replace(id, "-7000-", "-4000-", 1), "UUID"},
		{id + "0", "UUID"},
	} {
		c.refused(put(path, "1", "Idempotency-Key", one.id), one.says)
	}
	c.refused(put(path, "1", "Idempotency-Key", id, "Idempotency-Key", id), "send one")
	ahead := c.want(400, put(path, "1", "Idempotency-Key", requestID(time.Now().Add(2*time.Minute))))
	assert.Contains(c.t, string(ahead.Body), `"code":"idempotency_key_ahead"`)
}
