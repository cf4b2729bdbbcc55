package node

import (
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

const (
	storedTea = `{"name":"tea","price":4.50,"city":"Paris"}`
	cheap     = `{"price":{"$lt":10}}`
)

func whereParam(filter string) string { return "where=" + url.QueryEscape(filter) }

// putProducts fills a bucket with three keys, of which only tea is cheap.
func (a *apiTest) putProducts(bucket string) {
	a.ok("n1", http.MethodPut, "kv/"+bucket+"/tea", storedTea)
	a.ok("n1", http.MethodPut, "kv/"+bucket+"/wine", `{"name":"wine","price":20}`)
	a.ok("n1", http.MethodPut, "kv/"+bucket+"/note", "not JSON")
}

func TestPartialValuesCannotBeWrittenBack(t *testing.T) {
	for name, settings := range map[string]string{"siblings": `{"resolve":"siblings"}`, "linearizable": linearizableSettings} {
		t.Run(name, func(t *testing.T) {
			withBucket(t, settings, func(t *testing.T, a *apiTest) {
				a.putProducts("b")
				got := a.ok("n2", http.MethodGet, "kv/b/tea?fields=price", "")
				assert.Equal(t, `{"price":4.50}`, got.value())
				assert.Equal(t, api.Partial, got.Context)
				assert.Contains(t, got.Body, `"version":"partial","partial":true`)
				assert.Contains(t, a.ok("n2", http.MethodGet, "kv/b?values=true&fields=price&prefix=t", "").Body, `"context":"partial"`)
				assert.Contains(t, a.ok("n2", http.MethodPost, "kv/b?fields=price", `[{"get":"tea"}]`).Body, `"context":"partial"`)

				refused := a.call("n2", http.MethodPut, "kv/b/tea", got.value(), "Rondo-Context", got.Header.Get("Rondo-Context"))
				assert.Contains(t, refused.Detail, "would erase the other fields")
				refused = a.call("n2", http.MethodPut, "kv/b/tea", got.value(), "If-Match", got.Header.Get("Etag"))
				assert.Equal(t, http.StatusBadRequest, refused.Status)
				export := a.ok("n2", http.MethodGet, "export/b?fields=price", "").Body
				for _, lines := range []string{export, got.Body} {
					assert.Contains(t, a.call("n2", http.MethodPost, "import/b", lines).Detail, "would erase the others")
				}

				db := a.client()
				object, err := db.With(client.Options{Fields: "price"}).Get(t.Context(), "b", "tea")
				require.NoError(t, err)
				for _, write := range []api.Operation{{Key: "tea", Value: object.Values[0]}, {Key: "tea", Restore: object.Values}} {
					results, err := db.Batch(t.Context(), "b", []api.Operation{write})
					require.NoError(t, err)
					assert.Equal(t, http.StatusBadRequest, results[0].Status)
				}
				_, err = db.With(client.Options{Fields: "price"}).Update(t.Context(), "b", "tea", func(versions []api.Value) ([]byte, error) { return versions[0].Data, nil })
				assert.ErrorContains(t, err, "Update does not support")
				a.wantValue("n3", "kv/b/tea", storedTea)
			})
		})
	}
}

func TestPartialETagChangesWithValueAndSelection(t *testing.T) {
	for name, settings := range map[string]string{"lww": `{"resolve":"lww"}`, "linearizable": linearizableSettings} {
		t.Run(name, func(t *testing.T) {
			withBucket(t, settings, func(t *testing.T, a *apiTest) {
				a.putProducts("b")
				etagOf := func(path string) string { return a.ok("n2", http.MethodGet, path, "").Header.Get("Etag") }
				revalidate := func(path, etag string) int {
					return a.call("n3", http.MethodGet, path, "", "If-None-Match", etag).Status
				}
				const path = "kv/b/tea?fields=name,price"
				etag := etagOf(path)

				assert.Equal(t, http.StatusNotModified, revalidate(path, etag))
				assert.Equal(t, http.StatusNotModified, revalidate("kv/b/tea?fields=price,name", etag))
				assert.Equal(t, http.StatusOK, revalidate("kv/b/tea?fields=price", etag))
				assert.Equal(t, http.StatusOK, revalidate("kv/b/tea", etag))
				assert.Equal(t, http.StatusOK, revalidate(path, etagOf("kv/b/tea")))

				for _, header := range []string{"If-Match", "Rondo-Context"} {
					for _, token := range []string{etag, "W/" + etag, strings.Trim(etag, `"`)} {
						assert.Equal(t, http.StatusBadRequest, a.call("n2", http.MethodPut, "kv/b/tea", "{}", header, token).Status, "%s: %s", header, token)
					}
				}
				if settings == linearizableSettings {
					assert.Contains(t, a.call("n2", http.MethodPut, "kv/b/tea", "{}", "If-Match", etag).Detail, "would erase the other fields")
				}

				a.ok("n1", http.MethodPut, "kv/b/tea", `{"name":"tea","price":5}`)
				assert.Equal(t, http.StatusOK, revalidate(path, etag))
			})
		})
	}
}

func TestFilterParameters(t *testing.T) {
	withBucket(t, `{"resolve":"lww"}`, func(t *testing.T, a *apiTest) {
		a.putProducts("b")
		a.wantPage("n1", "/v1/kv/b?"+whereParam(cheap), `{"keys":["tea"],"examined":3}`)
		a.wantPage("n1", "/v1/kv/b?count=true&"+whereParam(cheap), `{"count":1,"examined":3}`)
		a.wantPage("n1", "/v1/kv/b?prefix=x&"+whereParam(cheap), `{"keys":[],"examined":0}`)
		a.wantPage("n1", "/v1/kv/b/note?fields=name", `"value":{},"content_type":"application/json"`)
		a.wantPage("n1", "/v1/kv/b/tea?fields=name&preview=10", `"preview":"eyJuYW1lIjoidA==","size":14`)
		assert.Equal(t, `{"key":"tea","content_type":"application/json","value":`+storedTea+"}\n", a.ok("n1", http.MethodGet, "export/b?"+whereParam(cheap), "").Body)

		for path, want := range map[string]string{
			"kv/b?" + whereParam(`{"a":1,}`):           "line 1, column 8",
			"export/b?" + whereParam(`{"a":{"$x":1}}`): `where: "a": "$x": unknown operator`,
			"export/b?fields=a,,b":                     "fields: ",
			"kv/b?where=":                              "is empty",
			"kv/b?fields=a":                            "add values=true",
			"kv/b?count=true&fields=a":                 "add values=true",
			"kv/b?sectors=all&" + whereParam(cheap):    "omit where and fields",
			"kv/b/tea?fields=a&raw=true":               "omit raw and wait",
			"kv/b/tea?fields=a&wait=1s":                "omit raw and wait",
			"kv/b/tea?" + whereParam(cheap):            "unknown parameter",
			"watch/b?" + whereParam(cheap):             "unknown parameter",
		} {
			got := a.call("n1", http.MethodGet, path, "")
			assert.Equal(t, http.StatusBadRequest, got.Status, path)
			assert.Contains(t, got.Detail, want, path)
		}
	})
}

func TestFilterOnATable(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(_ *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", `"BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"pk","KeyType":"HASH"}],
			"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"}]`)
		a.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"tea"},"price":{"N":"4"}}`)
		a.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"wine"},"price":{"N":"20"}}`)
		a.wantPage("n1", "/v1/kv/items?count=true&"+whereParam(cheap), `"count":1,"examined":2`)
		a.wantPage("n1", "/v1/kv/items?values=true&fields=pk&"+whereParam(cheap), `"value":{"pk":"tea"}`)
	})
}

func TestQueryWithinAGrantIsTheSameWithoutOtherKeys(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"index":["price"]}`)
		acme := a.addUser("acme", "read b/acme/")
		a.putProducts("b/acme")
		a.do("wait 2s")
		query := func() (bodies []string) {
			for _, parameters := range []string{"limit=2", "count=true", whereParam(cheap), "count=true&" + whereParam(cheap)} {
				bodies = append(bodies, a.ok("n2", http.MethodGet, "kv/b?by=price&prefix=acme/&"+parameters, "", acme...).Body)
			}
			return bodies
		}
		alone := query()
		assert.Contains(t, alone[0], `{"keys":["acme/tea","acme/wine"],"cursor":`)
		assert.Contains(t, alone[2], `{"keys":["acme/tea"],"examined":2`)

		a.putProducts("b/globex")
		assert.Equal(t, alone, query())
		assert.Equal(t, http.StatusForbidden, a.call("n2", http.MethodGet, "kv/b?by=price&prefix=globex/", "", acme...).Status)
	})
}

func TestFilteredExportCommand(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		a.putProducts("b")

		file := filepath.Join(t.TempDir(), "tea.ndjson")
		a.rondo(0, "exported 1 key", "export", "b", file, "--where", cheap, "--fields", "name")
		lines, err := os.ReadFile(file)
		require.NoError(t, err)
		assert.JSONEq(t, `{"key":"tea","partial":true,"content_type":"application/json","value":{"name":"tea"}}`, string(lines))

		a.rondo(2, "would look like whole ones", "export", "b", "--values-only", "--fields", "name")
	})
}
