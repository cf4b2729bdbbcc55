package httpapi

import (
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

type page struct {
	Keys   []json.RawMessage
	Cursor string
}

// walk lists all keys with a prefix, and counts how often each is returned. It fetches the pages
// from the nodes in turn.
func (c *client) walk(bucket, prefix string, limit int) map[string]int {
	c.t.Helper()
	out := map[string]int{}
	cursor := ""
	for range 10_000 {
		target := fmt.Sprintf("/v1/kv/%s?limit=%d&cursor=%s&values=false", bucket, limit, url.QueryEscape(cursor))
		if prefix != "" {
			target += "&prefix=" + url.QueryEscape(prefix)
		}
		a := c.want(200, get(target))
		var p page
		require.NoError(c.t, json.Unmarshal(a.Body, &p), "%s: %.200s", target, a.Body)
		require.NotNil(c.t, p.Keys, "%s: %.200s", target, a.Body)
		require.LessOrEqual(c.t, len(p.Keys), limit, "%s: %.200s", target, a.Body)
		for _, raw := range p.Keys {
			var k key
			require.NoError(c.t, json.Unmarshal(raw, &k))
			out[string(k)]++
		}
		cursor = p.Cursor
		if cursor == "" {
			return out
		}
	}
	c.t.Fatal("the walk does not end")
	return nil
}

func testListing(c *client) {
	bucket := fresh("list-")
	if got := c.walk(bucket, "", 100); len(got) != 0 {
		c.t.Errorf("an empty bucket lists %v, want no keys", got)
	}
	const keys = 57
	for i := range keys {
		c.want(200, put(fmt.Sprintf("/v1/kv/%s/k%%2F%03d", bucket, i), fmt.Sprint(i)))
	}
	c.want(200, put("/v1/kv/"+bucket+"/%ff%00", "x"))
	c.want(200, put("/v1/kv/"+bucket+"/gone", "x"))
	c.want(200, del("/v1/kv/"+bucket+"/gone"))
	for _, limit := range []int{1, 10, 58, 1000} {
		got := c.walk(bucket, "", limit)
		assert.Len(c.t, got, keys+1, "limit=%d", limit)
		assert.Equal(c.t, 1, got["\xff\x00"], "limit=%d", limit)
		for k, n := range got {
			assert.Equal(c.t, 1, n, "limit=%d: %q came %d times", limit, k, n)
		}
	}
	for prefix, want := range map[string]int{
		"k/00": 10, "k/": keys, "k/056": 1, "\xff": 1, "x": 0, "gone": 0,
	} {
		if got := c.walk(bucket, prefix, 7); len(got) != want {
			c.t.Errorf("prefix %q: %d keys, want %d", prefix, len(got), want)
		}
	}
	a := c.want(200, get("/v1/kv/"+bucket+"?prefix=k%2F00&values=true&limit=3"))
	var p page
	require.NoError(c.t, json.Unmarshal(a.Body, &p), "%s", a.Body)
	require.NotEmpty(c.t, p.Keys, "%s", a.Body)
	for _, raw := range p.Keys {
		var o answer
		require.NoError(c.t, json.Unmarshal(raw, &o), "%s", raw)
		require.Len(c.t, o.Values, 1, "%s", raw)
		assert.NotEmpty(c.t, o.Context, "%s", raw)
		assert.Regexp(c.t, "^k/00", string(o.Key))
		c.want(200, put("/v1/kv/"+bucket+"/"+escape(string(o.Key)), "new", "Rondo-Context", o.Context))
	}
	for _, query := range []string{
		"", "cursor=&values=false", "limit=1000", "r=1", "r=all", "consistency=one",
		"sloppy=false", "timeout=10s", "values=true",
	} {
		c.want(200, get("/v1/kv/"+bucket+"?"+query))
	}
	for query, detail := range map[string]string{
		"limit=0": "limit", "limit=1001": "limit", "limit=-1": "limit", "limit=x": "limit",
		"limit=010": "limit", "cursor=x": "cursor", "cursor=AAAA!": "cursor", "values=1": "values",
		"values": "values", "w=1": "unknown", "dw=1": "unknown", "x=": "unknown", "r=0": "r=",
		"r=4": "4 > n=3", "limit=1&limit=2": "twice", "raw=true": "unknown",
		"context=none": "unknown", "prefix=" + strings.Repeat("p", 2049): "prefix",
		"sloppy=true": "never read from fallback replicas", "ttl=1h": "unknown", "from=a": "no key groups",
		"to=a": "no key groups", "reverse=true": "no key groups", "reverse=1": "reverse",
		"from=" + strings.Repeat("f", 2049): "from",
	} {
		c.refused(get("/v1/kv/"+bucket+"?"+query), detail)
	}
}

// ordered returns the keys in one page of a group or of an index search. Each must have one
// version.
func (c *client) ordered(query string, a Response) (keys, cursor string) {
	c.t.Helper()
	var p struct {
		Keys    []json.RawMessage
		Cursor  string
		Receipt receipt
	}
	require.NoError(c.t, json.Unmarshal(a.Body, &p), "%s: %s", query, a.Body)
	assert.Positive(c.t, p.Receipt.Required, "%s: %s", query, a.Body)
	assert.GreaterOrEqual(c.t, p.Receipt.Replied, p.Receipt.Required, "%s: %s", query, a.Body)
	var all []string
	for _, raw := range p.Keys {
		var o answer
		if strings.Contains(query, "values=true") {
			require.NoError(c.t, json.Unmarshal(raw, &o), "%s: %s", query, raw)
			assert.Len(c.t, o.Values, 1, "%s: %s", query, raw)
		} else if err := json.Unmarshal(raw, &o.Key); err != nil {
			c.t.Error(err)
		}
		all = append(all, string(o.Key))
	}
	return strings.Join(all, " "), p.Cursor
}

func testGroups(c *client) {
	bucket := fresh("groups-")
	path := "/v1/kv/" + bucket
	settings := c.want(200, put("/v1/buckets/"+bucket, `{"group":"/"}`))
	assert.Contains(c.t, string(settings.Body), `"group":"/"`)
	for i := range 30 {
		c.want(200, put(fmt.Sprintf("%s/room%d/%02d", path, i%2, i), fmt.Sprint(i)))
	}
	read := func(query string) (keys, cursor string) {
		c.t.Helper()
		keys, cursor = c.ordered(query, c.want(200, get(path+"?"+query)))
		return strings.ReplaceAll(keys, "room1/", ""), cursor
	}
	for query, want := range map[string]string{
		"limit=3":                                "01 03 05",
		"limit=3&values=true":                    "01 03 05",
		"limit=2&reverse=true&values=true":       "29 27",
		"from=05&to=11":                          "05 07 09",
		"from=05&to=11&reverse=true&values=true": "09 07 05",
		"from=2&limit=2":                         "21 23",
		"from=11&to=05":                          "",
	} {
		if got, _ := read("prefix=room1%2F&" + query); got != want {
			c.t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
	query, all := "prefix=room1/&limit=4&reverse=true&values=true", []string(nil)
	for cursor, begin := "", true; begin || cursor != ""; begin = false {
		var keys string
		keys, cursor = read(query + "&cursor=" + cursor)
		all = append(all, keys)
	}
	assert.Equal(c.t, "29 27 25 23 21 19 17 15 13 11 09 07 05 03 01", strings.Join(all, " "), "page by page")
	if got := c.walk(bucket, "room", 7); len(got) != 30 {
		c.t.Errorf("the bucket has %d keys, want 30", len(got))
	}
	c.refused(get(path+"?prefix=room1&reverse=true"), "must contain")
	c.refused(get(path+"?prefix=room1/&from=11&to=05&reverse=true"), "swap")
	c.want(200, get(path+"?prefix=room1/&from=room1/05")) // keys such as room1/room1/05
	if a := c.at(0, put("/v1/buckets/"+bucket, `{}`)); a.Status != 409 {
		c.t.Errorf("groups of a bucket that holds a key: got %d %s, want 409", a.Status, a.Body)
	}
}

func testSettings(c *client) {
	bucket := fresh("settings-")
	path := "/v1/buckets/" + bucket
	const defaults = `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,` +
		`"resolve":"siblings","ttl":"0s"}`
	same := func(a Response, want string) {
		c.t.Helper()
		if got := strings.TrimSpace(string(a.Body)); got != want {
			c.t.Errorf("got %s, want %s", got, want)
		}
	}
	same(c.want(200, get(path)), defaults)
	for body, want := range map[string]string{
		`{}`:     defaults,
		defaults: defaults,
		`{"resolve":"lww"}`: `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,` +
			`"resolve":"lww","ttl":"0s"}`,
		`{"w":"one"}`: `{"n":3,"r":"quorum","w":1,"dw":"quorum","sloppy":false,"resolve":"siblings","ttl":"0s"}`,
		`{"r":1,"w":"3"}`: `{"n":3,"r":1,"w":3,"dw":"quorum","sloppy":false,"resolve":"siblings",` +
			`"ttl":"0s"}`,
		` {"dw" : 0 } `: `{"n":3,"r":"quorum","w":"quorum","dw":0,"sloppy":false,` +
			`"resolve":"siblings","ttl":"0s"}`,
		`{"r":"all","w":all}`: "",
		`{"n":1}`: `{"n":1,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,` +
			`"resolve":"siblings","ttl":"0s"}`,
		`{"sloppy":true}`: `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":true,` +
			`"resolve":"siblings","ttl":"0s"}`,
		`{"ttl":"24h"}`: `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,` +
			`"resolve":"siblings","ttl":"24h"}`,
		`{"ttl":"5400s"}`: `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,` +
			`"resolve":"siblings","ttl":"1h30m"}`,
		`{"ttl":"1500ms"}`: `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,` +
			`"resolve":"siblings","ttl":"1.5s"}`,
		`{"ttl":"3650d"}`: `{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,` +
			`"resolve":"siblings","ttl":"87600h"}`,
		`{"ttl":"0"}`:  defaults,
		`{"ttl":"0s"}`: defaults,
		`{"n":7,"w":7}`: `{"n":7,"r":"quorum","w":7,"dw":"quorum","sloppy":false,` +
			`"resolve":"siblings","ttl":"0s"}`,
	} {
		r := put(path, body, "Content-Type", "application/json")
		if want == "" {
			c.refused(r, "JSON")
			continue
		}
		same(c.at(0, r), want)
		same(c.at(0, get(path)), want)
	}
	c.at(0, put(path, defaults)) // unlike {}, these are settings of its own
	a := c.at(0, get("/v1/buckets"))
	assert.Contains(c.t, string(a.Body), `"`+bucket+`":{"n"`, "the bucket is not listed")
	unset := fresh("unset-")
	c.want(200, put("/v1/kv/"+unset+"/k?consistency=all", "1"))
	if a := c.at(0, get("/v1/buckets")); !regexp.MustCompile(`"without_settings":\[[^]]*"` + unset +
		`"`).Match(a.Body) {
		c.t.Errorf("buckets: got %s, want %s in without_settings", a.Body, unset)
	}
	for node := range c.nodes {
		var all api.Buckets
		require.NoError(c.t, json.Unmarshal(c.at(node, get("/v1/buckets")).Body, &all))
		assert.Equal(c.t, api.BucketSize{Keys: 1}, all.Estimates[unset], "a bucket with one key")
	}
	for _, body := range []string{
		"", "x", "[]", "null", "3", `{"n":0}`, `{"n":8}`, `{"n":-1}`, `{"n":"3"}`, `{"n":3.0}`,
		`{"n":3e0}`, `{"n":null}`, `{"n":[3]}`, `{"n":{}}`, `{"n":99999999999999999999}`,
		`{"r":4}`, `{"n":2,"r":3}`, `{"w":4}`, `{"n":1,"w":2}`, `{"r":0}`, `{"w":0}`, `{"r":"0"}`,
		`{"r":true}`, `{"r":"two"}`, `{"dw":4}`, `{"w":1,"dw":2}`, `{"dw":"all"}`, `{"r":1.5}`,
		`{"ttl":"x"}`, `{"ttl":24}`, `{"ttl":null}`, `{"ttl":"999ms"}`, `{"ttl":"87600h0m1s"}`,
		`{"ttl":"-1h"}`, `{"ttl":"1y"}`, `{"ttl":" 1h"}`, `{"ttl":"1h","ttl":"1h"}`,
		`{"sloppy":"true"}`, `{"sloppy":"false"}`, `{"sloppy":0}`, `{"resolve":"x"}`,
		`{"resolve":null}`,
		`{"group":7}`, `{"group":"123456789"}`, `{"group":null}`,
		`{"resolve":1}`, `{"N":3}`, `{"x":1}`, `{"n":3,"n":3}`, `{"n":3} {}`, `{"n":3,}`,
		"{\"\xff\":1}",
	} {
		c.refused(put(path, body, "Content-Type", "application/json"), "")
	}
	c.refused(put(path, `{"resolve":"linearizable"}`), `set "consistency":"linearizable"`)
	c.want(413, put(path, strings.Repeat(" ", 1<<20+1)))
	c.refused(put(path+"?x=1", "{}"), "unknown")
	c.refused(put("/v1/buckets/a:b", "{}"), "may contain only")
	c.want(405, Request{Method: "POST", Target: path})
	c.refused(del(path), "drop=true")
	same(c.at(0, put(path, "{}")), defaults)
	same(c.at(0, get(path)), defaults)
	// n is fixed once there is a key.
	c.at(0, put("/v1/kv/"+bucket+"/k", "1"))
	if a := c.at(0, put(path, `{"n":1}`)); a.Status != 409 {
		c.t.Errorf("n of a bucket that holds a key: got %d %s, want 409", a.Status, a.Body)
	}
	a = c.at(0, put(path, `{"r":"one"}`))
	assert.Equal(c.t, 200, a.Status, "r of a bucket that holds a key: %s", a.Body)
}

func testLastWriter(c *client) {
	bucket := fresh("lww-")
	a := c.at(0, put("/v1/buckets/"+bucket, `{"resolve":"lww"}`))
	require.Equal(c.t, 200, a.Status, "set the bucket: %s", a.Body)
	path := "/v1/kv/" + bucket + "/k"
	for i := range 5 {
		a := c.at(0, put(path, fmt.Sprint(i), "Rondo-Context", "none"))
		require.Equal(c.t, 200, a.Status, "write: %s", a.Body)
	}
	c.siblings(path, "4")
}
