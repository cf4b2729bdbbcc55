package httpapi

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// examplePath fills in the parameters of a path in the OpenAPI document.
var examplePath = strings.NewReplacer("{bucket}", "unused", "{key}", "k", "{name}", "unused").Replace

// Every query parameter and the last path segment of every operation must not be empty.
func testEmptyParameters(c *client) {
	c.untouched = true // the document does not describe paths with empty segments
	harmless := []string{"cursor", "since", "is", "pretty"}
	for path, item := range c.validator.doc.Paths.Map() {
		if !strings.HasPrefix(path, "/v1/") {
			continue
		}
		for method, operation := range item.Operations() {
			for _, parameter := range slices.Concat(item.Parameters, operation.Parameters) {
				name := parameter.Value.Name
				if parameter.Value.In == "query" && !slices.Contains(harmless, name) {
					c.refused(Request{Method: method, Target: examplePath(path) + "?" + name + "="}, name)
				}
				if parent, isLast := strings.CutSuffix(path, "{"+name+"}"); isLast {
					response := c.do(Request{Method: method, Target: examplePath(parent)})
					if response.Status/100 != 4 {
						c.t.Errorf("%s %s: got status %d, want 4xx", method, parent, response.Status)
					}
				}
			}
		}
	}
}

// No field of a JSON request may be null or an empty string.
func testEmptyFields(c *client) {
	for path, item := range c.validator.doc.Paths.Map() {
		for method, operation := range item.Operations() {
			if operation.RequestBody == nil {
				continue
			}
			content := operation.RequestBody.Value.Content["application/json"]
			if content == nil {
				continue
			}
			for name := range content.Schema.Value.Properties {
				for _, value := range []string{`null`, `""`} {
					body := `{"` + name + `":` + value + `}`
					selectsDefault := slices.Contains([]string{"patchBucket", "keepBackup"}, operation.OperationID) && value == `null`
					if body != `{"group":""}` && !selectsDefault {
						c.refused(Request{Method: method, Target: examplePath(path), Body: []byte(body)}, `"`+name+`"`)
					}
				}
			}
		}
	}
	c.refused(put("/v1/users/unused", `{"grants":["write orders/"]}`), "the prefix is empty")
}

// A request whose restriction is empty, misspelled or misplaced changes nothing.
func testMistypedRequests(c *client) {
	c.untouched = true // a batch that the document forbids still gets 200
	bucket := "/v1/kv/" + fresh("mistyped-")
	key := bucket + "/k"
	c.want(200, put(key, "1"))

	c.refused(del(bucket+"?prefix="), "prefix= is empty")
	c.refused(del(bucket+"?prefix=&all=true"), "prefix= is empty")
	c.refused(del(bucket+"?prefix=k&all=true"), "either prefix or all=true")
	c.refused(del(bucket+"?all=false"), "either prefix or all=true")
	c.refused(del(bucket+"?prefix=k", "Rondo-Context", "none"), "Rondo-Context")
	c.refused(Request{Method: http.MethodDelete, Target: key, Body: []byte("context=none")}, "takes no body")
	c.refused(Request{Method: http.MethodGet, Target: bucket, Body: []byte("prefix=a")}, "takes no body")
	c.refused(Request{Method: http.MethodDelete, Target: key, Body: []byte("context=none"), Chunked: true}, "takes no body")
	c.want(200, Request{Method: http.MethodGet, Target: key, Chunked: true})
	c.refused(get(bucket+"/"), "?key=.")
	c.refused(put("/v1/users/unused", `{"grants":[]}`, "If-Match", `"1"`), "only for requests on one key")
	c.refused(del("/v1/cluster/read-only", "Idempotency-Key", "a"), "only for requests on one key")
	for _, name := range []string{".", "..", "%2E%2E"} {
		c.refused(Request{Method: http.MethodPost, Target: "/v1/users/" + name, Body: []byte(`{"grants":[]}`)}, "use another name")
	}
	for _, header := range []string{"If-Matches", "IfMatch", "If_Match", "Rondo-Contxt", "X-Rondo-Context", "Idempotence-Key"} {
		c.refused(put(key, "2", header, "none"), "unknown header")
	}

	for _, operation := range []string{
		`{"delete":"k","context":""}`,
		`{"delete":"k","context":null}`,
		`{"put":"k","value":2,"ttl":""}`,
		`{"put":"k","value":2,"ttl":null}`,
		`{"put":"k","value":2,"ttl":"1h","ttl":"0"}`,
		`{"restore":"k","values":[{"value":2,"expire":"2100-01-01T00:00:00Z"}]}`,
	} {
		response := c.want(200, Request{Method: http.MethodPost, Target: bucket, Body: []byte("[" + operation + "]")})
		var batch api.Results
		require.NoError(c.t, json.Unmarshal(response.Body, &batch))
		if got := batch.Results[0].Status; got != 400 {
			c.t.Errorf("%s: got status %d, want 400", operation, got)
		}
	}

	if got := string(c.want(200, get(key+"?raw=True")).Body); got != "1" {
		c.t.Errorf("got the value %s, want 1", got)
	}
}

// A 404 has a context and an ETag, with which a write cannot replace what was written since.
func testContextOfMissingKey(c *client) {
	key := "/v1/kv/" + fresh("missing-") + "/k"
	context := c.want(404, get(key)).Header.Get("Rondo-Context")
	c.want(200, put(key, "1"))
	c.want(200, del(key, "Rondo-Context", context))
	c.want(200, get(key, "Rondo-Context", context))

	bucket := fresh("seats-")
	c.want(200, put("/v1/buckets/"+bucket, `{"consistency":"linearizable"}`))
	key = "/v1/kv/" + bucket + "/k"
	for range 2 { // never written, and then deleted
		etag := c.want(404, get(key)).Header.Get("ETag")
		c.want(200, put(key, "1", "If-Match", etag))
		c.want(412, put(key, "2", "If-Match", etag))
		c.want(200, del(key))
	}
}
