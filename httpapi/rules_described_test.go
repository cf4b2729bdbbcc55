package httpapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
)

// The OpenAPI document is as strict as the server: no request that it allows is rejected as
// invalid. The test sends each parameter and each body field in turn, with values that its schema
// accepts.
func TestDescribedRequests(t *testing.T) {
	effort.Require(t, effort.Full)
	f := replicaOf(t, 7)
	f.buckets["b"] = request.Bucket{N: 7, R: request.Quorum, W: request.Quorum, DW: request.Quorum}
	f.buckets["registers"] = request.Bucket{
		N: 7, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Linearizable: true,
	}
	f.transact = func(txn.Request) (txn.Result, error) {
		return txn.Result{}, request.ContentionError(ring.NewKey("b", "k"))
	}
	node, _ := serve(t, f, func(c *Config) {
		c.Ring = &fakeRing{f: f}
	})
	c := newClient(t, []string{node}, 0)
	v := c.validator
	token := c.want(200, put("/v1/kv/b/k", "1")).Header.Get("Rondo-Context")
	plain := map[string]string{
		"id": "latest", "name": "n1", "bucket": "b", "key": "k", "node": "n1", "code": "conflict", "drop": "true",
	}
	// A schema cannot know which tokens were issued, how many partitions and sectors there are, which buckets
	// have groups or indexes, which strings are filters, or that large=true needs a batch with one restore.
	given := map[string]string{
		"context": token, "Rondo-Context": token, "cursor": "", "partition": "0", "all": "true",
		"reverse": "false", "Idempotency-Key": requestID(time.Now()),
		"wait": "1ms", "large": "false", "deadline": "2200-01-31T00:00:00Z", "sectors": "0,65535", "subsectors": "0,4294967295",
		"expires": "2200-01-31T00:00:00Z", "where": `{"a":1}`,
	}
	sent := 0
	for _, path := range slices.Sorted(maps.Keys(v.doc.Paths.Map())) {
		item := v.doc.Paths.Value(path)
		for _, method := range slices.Sorted(maps.Keys(item.Operations())) {
			operation := item.GetOperation(method)
			if operation.OperationID == "acceptLoss" { // likewise
				continue
			}
			if operation.OperationID == "pipeline" { // OpenAPI cannot describe an upgrade
				continue
			}
			parameters := slices.Concat(item.Parameters, operation.Parameters)
			send := func(body []byte, name, value string) {
				r := Request{Method: method, Target: path, Body: body}
				query := url.Values{}
				for _, p := range parameters {
					p, v := p.Value, value
					switch {
					case p.Name != name && !p.Required:
						continue
					case p.Name == "bucket" && (name == "If-Match" || name == "Idempotency-Key" ||
						name == "If-None-Match" && method != http.MethodGet):
						v = "registers"
					case p.Name == "bucket" && operation.OperationID == "deleteBucket":
						v = "dropped" // the other requests need their buckets
					case p.Name == "bucket" && p.Name != name && operation.OperationID == "patchBucket":
						v = fmt.Sprint("patched", sent) // a patch must also suit the settings that it keeps
					case p.Name != name:
						v = plain[p.Name]
					}
					switch p.In {
					case "path":
						r.Target = strings.Replace(r.Target, "{"+p.Name+"}", url.PathEscape(v), 1)
					case "query":
						query.Set(p.Name, v)
					case "header":
						r.Header = append(r.Header, p.Name, v)
					}
				}
				if name == "preview" && strings.HasSuffix(path, "{bucket}") || name == "fields" && operation.OperationID == "list" {
					query.Set("values", "true")
				}
				if operation.OperationID == "bulkDelete" && name != "prefix" {
					query.Set("all", "true")
				}
				if name == "dw" { // at most w
					query.Set("w", "all")
				}
				if strings.HasPrefix(operation.OperationID, "watch") { // it would never end
					query.Set("wait", "1ms")
				}
				if len(query) > 0 {
					r.Target += "?" + query.Encode()
				}
				sent++
				a := c.do(r)
				assert.NotContains(t, []int{400, 405}, a.Status, "the document allows %s %s %q %s: %s", method, r.Target, r.Header, body, short(string(a.Body)))
			}
			bodies := [][]byte{nil}
			if b := operation.RequestBody; b != nil && b.Value.Content["application/json"] != nil {
				bodies = nil
				for _, value := range examples(b.Value.Content["application/json"].Schema.Value) {
					body, err := json.Marshal(value)
					require.NoError(t, err)
					bodies = append(bodies, body)
				}
			}
			if operation.OperationID == "transact" {
				// As for a batch, only the description says which fields of an operation go together.
				bodies = [][]byte{[]byte(putMany("registers", 1, "1"))}
			}
			for _, body := range bodies {
				send(body, "", "")
			}
			for _, p := range parameters {
				if slices.Contains([]string{"by", "is", "from", "to"}, p.Value.Name) { // need an index or groups
					continue
				}
				needsHistory := slices.Contains([]string{"at", "history", "changed_since", "changed_until"}, p.Value.Name)
				if needsHistory || operation.OperationID == "get" && (p.Value.Name == "limit" || p.Value.Name == "cursor") {
					continue
				}
				if value, ok := given[p.Value.Name]; ok {
					send(bodies[0], p.Value.Name, value)
					continue
				}
				for _, value := range examples(p.Value.Schema.Value) {
					if f, ok := value.(float64); ok {
						value = strconv.FormatFloat(f, 'f', -1, 64)
					}
					send(bodies[0], p.Value.Name, fmt.Sprint(value))
				}
			}
		}
	}
	assert.GreaterOrEqual(t, sent, 300, "requests made from the document")
}

// examples returns values that the validation library accepts for a schema: the bounds of its
// ranges, each field of an object in turn, and strings that match its patterns.
func examples(s *openapi3.Schema) (out []any) {
	for _, one := range slices.Concat(s.AnyOf, s.OneOf) {
		out = append(out, examples(one.Value)...)
	}
	switch {
	case s.Const != nil:
		out = append(out, s.Const)
	case s.Enum != nil:
		out = append(out, s.Enum...)
	case s.Type.Is("boolean"):
		out = append(out, true, false)
	case s.Type.Is("integer"):
		for _, end := range []*float64{s.Min, s.Max} {
			if end != nil {
				out = append(out, *end)
			}
		}
	case s.Type.Is("string") && s.Pattern != "":
		for seed := range 12 {
			out = append(out, rapid.StringMatching(s.Pattern).Example(seed))
		}
	case s.Type.Is("string"):
		out = append(out, "", "n1")
	case s.Type.Is("array"):
		out = append(out, []any{})
		for _, item := range examples(s.Items.Value) {
			out = append(out, []any{item})
		}
	case s.Type.Is("object"):
		least := map[string]any{}
		for _, name := range s.Required {
			least[name] = fieldExamples(name, s.Properties[name].Value)[0]
		}
		if s.Properties["dw"] != nil { // no replica count may be beyond these
			least["n"], least["w"] = 7, "all"
		}
		out = append(out, least)
		with := func(name string, member *openapi3.Schema) {
			if name == "table" { // only a schema that the server has issued is valid
				return
			}
			for _, value := range fieldExamples(name, member) {
				more := maps.Clone(least)
				more[name] = value
				if name == "consistency" {
					delete(more, "w")
				}
				out = append(out, more)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
			with(name, s.Properties[name].Value)
		}
		if any := s.AdditionalProperties.Schema; any != nil {
			with("n1", any.Value)
		}
	}
	return slices.DeleteFunc(out, func(v any) bool {
		return s.VisitJSON(v, openapi3.EnableJSONSchema2020()) != nil
	})
}

// fieldExamples is like examples, for a field of an object. The caller drops those that its schema rejects.
func fieldExamples(name string, s *openapi3.Schema) []any {
	if name == "keep_until" { // a schema cannot say that a date must be in the future
		return []any{"2200-01-31", "2200-01-31T14:00:00+01:00", nil}
	}
	return examples(s)
}
