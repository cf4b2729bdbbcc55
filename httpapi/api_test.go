package httpapi

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/go-chi/chi/v5"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/test/race"
)

// The goroutines of memberlist and goleveldb stop on their own, within their timeouts.
func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m,
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).triggerFunc"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).pushPullTrigger"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).streamListen"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).packetListen"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).packetHandler"),
		goleak.IgnoreAnyFunction("github.com/syndtr/goleveldb/leveldb/util.(*BufferPool).drain"),
		goleak.IgnoreAnyFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain"),
	)
}

// Tests the rules of the API at their boundaries, and validates every request and response against
// the OpenAPI document.
func TestRules(t *testing.T) {
	race.SkipSlow(t)
	f := newReplica(t)
	const largest = 4 << 20
	url, _ := serve(t, f, func(c *Config) {
		c.Ring = &fakeRing{f: f}
		c.MaxValue = largest
	})
	Rules(t, []string{url}, largest)
}

// Every operation of the router is in the document, and the other way round.
func TestDocumentHasEveryRoute(t *testing.T) {
	_, s := serve(t, newReplica(t), nil)
	routes := map[string]bool{}
	err := chi.Walk(s.router,
		func(method, path string, _ http.Handler, _ ...func(http.Handler) http.Handler) error {
			if strings.HasSuffix(path, "/*") {
				parameter := "{key}"
				switch strings.TrimSuffix(path, "*") {
				case call.BucketsPrefix:
					parameter = "{bucket}"
				case call.ExplainPrefix:
					parameter = "{bucket}/{key}"
				}
				path = strings.TrimSuffix(path, "*") + parameter
			}
			if method != http.MethodHead || path == "/v1/kv/{bucket}/{key}" {
				routes[method+" "+path] = true
			}
			return nil
		})
	require.NoError(t, err)
	operations := validator(t).Operations()
	for _, o := range operations {
		if !routes[o] {
			t.Errorf("%s is in the document, and the router does not have it", o)
		}
	}
	for r := range routes {
		if !slices.Contains(operations, r) {
			t.Errorf("%s is in the router, and the document does not have it", r)
		}
	}
}

// Code generators turn all components into types of one package, and ignore case and hyphens.
func TestComponentNamesAreUnique(t *testing.T) {
	var document struct {
		Components map[string]map[string]json.RawMessage
	}
	require.NoError(t, json.Unmarshal(openAPI, &document))
	seen := map[string]string{}
	for section, components := range document.Components {
		for name := range components {
			typeName := strings.ToLower(strings.ReplaceAll(name, "-", ""))
			if other, exists := seen[typeName]; exists {
				t.Errorf("%s/%s and %s would be types of the same name: rename one", section, name, other)
			}
			seen[typeName] = section + "/" + name
		}
	}
}
