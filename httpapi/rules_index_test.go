package httpapi

import (
	"fmt"
	"time"

	"github.com/stretchr/testify/assert"
)

func testIndexes(c *client) {
	bucket := fresh("indexes-")
	path := "/v1/kv/" + bucket
	for i := range 12 {
		body := fmt.Sprintf(`{"customer":%d,"created":"2026-%02d","mail":"%d@x"}`, i%2, i+1, i)
		c.want(200, put(fmt.Sprintf("%s/%c", path, 'l'-i), body))
	}
	c.want(200, put(path+"/z", `{"customer":"0","created":[]}`))
	c.refused(get(path+"?by=mail&is=3@x"), "index")
	settings := c.want(200, put("/v1/buckets/"+bucket, `{"index":["mail","customer,created"]}`))
	assert.Contains(c.t, string(settings.Body), `"index":["mail","customer,created"]`)
	for query, want := range map[string]string{
		"by=mail&is=3@x":                                          "i",
		"by=mail&is=3":                                            "",
		"by=customer,created&is=0":                                "l j h f d b z",
		"by=customer,created&is=0&is=2026-03":                     "j",
		"by=customer,created&is=0&from=2026-05&to=2026-09":        "h f",
		"by=customer,created&is=0&reverse=true&limit=2":           "z b",
		"by=customer,created&is=1&from=2026-1&values=true":        "c a",
		"by=customer,created&from=-1&to=-0.5&reverse=true":        "",
		"by=customer,created&from=9&to=10&reverse=true":           "",
		"by=customer,created&from=1":                              "k i g e c a",
		"by=customer,created&is=0&prefix=f":                       "f",
		"by=customer,created&is=0&values=true&from=2026-11&r=all": "b",
	} {
		r := get(path + "?" + query)
		a := c.at(0, r)
		for end := time.Now().Add(10 * time.Second); a.Status == 409 && time.Now().Before(end); {
			a = c.at(0, r) // the index is still being built
		}
		got, _ := c.ordered(query, a)
		assert.Equal(c.t, 200, a.Status, query)
		assert.Equal(c.t, want, got, query)
	}
	for _, query := range []string{
		"by=mail&is=3@x&is=4@x", "by=mail&is=3@x&from=4", "by=customer", "is=3@x",
	} {
		c.refused(get(path+"?"+query), "")
	}
	for bounds, advice := range map[string]string{
		"from=100&to=20&reverse=true": "swap",
		"from=b&to=a&reverse=true":    "swap",
		"from=-Infinity":              "omit",
		"from=-inf&to=5":              "omit",
		"from=5&to=+inf":              "omit",
		"to=%2Binf&count=true":        "omit",
	} {
		c.refused(get(path+"?by=mail&"+bounds), advice)
	}
	for _, body := range []string{
		`{"index":"mail"}`, `{"index":[""]}`, `{"index":["a\nb"]}`, `{"index":["a,,b"]}`,
		`{"index":["a","a"]}`, `{"index":["a,b"],"resolve":"merge"}`,
	} {
		c.refused(put("/v1/buckets/"+bucket, body), "")
	}
	c.want(200, put("/v1/buckets/"+bucket, `{}`))
	c.refused(get(path+"?by=mail&is=3@x"), "index")
}
