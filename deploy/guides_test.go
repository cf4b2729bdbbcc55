package deploy_test

import (
	"encoding/json"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The guides' requests to an unsecured localhost:7070 are alternatives for different situations, so they
// cannot run in sequence. Their routes, parameters and bodies must match the API's description.
func TestCurlRequestsInGuides(t *testing.T) {
	description, err := openapi3.NewLoader().LoadFromFile("../httpapi/openapi.json")
	require.NoError(t, err)
	pages, err := filepath.Glob(guides + "*.md")
	require.NoError(t, err)

	checked := 0
	for _, page := range pages {
		for line := range strings.Lines(read(t, page)) {
			line = strings.TrimSpace(line)
			if curlExample.MatchString(line) {
				t.Run(filepath.Base(page), func(t *testing.T) { checkCurlRequest(t, description, line) })
				checked++
			}
		}
	}
	assert.GreaterOrEqual(t, checked, 40, "checked requests")
}

// curlExample matches the lines to check. A URL with a scheme belongs to a secured cluster.
var curlExample = regexp.MustCompile(`^curl (.* )?'?localhost:7070`)

// curlRequest captures the method, the path with its query, and the body.
var curlRequest = regexp.MustCompile(`^curl (?:-f )?(?:-X (\w+) )?'?localhost:7070([^\s']+)'?(?: -d '([^']*)')?`)

// exampleNames turns the paths of the examples into those of the description.
var exampleNames = strings.NewReplacer(
	"carts-of-us", "{bucket}",
	"carts", "{bucket}",
	"thumbnails", "{bucket}",
	"latest", "{id}",
	"k3v7qd2mxa5e", "{id}",
)

func checkCurlRequest(t *testing.T, description *openapi3.T, line string) {
	match := curlRequest.FindStringSubmatch(line)
	require.NotNil(t, match, line)
	target, err := url.Parse(match[2])
	require.NoError(t, err, line)
	body := match[3]
	method := http.MethodGet
	if match[1] != "" {
		method = match[1]
	} else if body != "" {
		method = http.MethodPost
	}

	route := description.Paths.Find(exampleNames.Replace(target.Path))
	require.NotNil(t, route, "unknown path: %s", line)
	operation := route.GetOperation(method)
	require.NotNil(t, operation, "unknown method: %s", line)
	parameters := slices.Concat(route.Parameters, operation.Parameters)
	for name := range target.Query() {
		assert.NotNil(t, parameters.GetByInAndName("query", name), "unknown parameter %s: %s", name, line)
	}
	if body == "" {
		return
	}

	var fields map[string]any
	require.NoError(t, json.Unmarshal([]byte(body), &fields), line)
	require.NotNil(t, operation.RequestBody, "unexpected body: %s", line)
	for _, content := range operation.RequestBody.Value.Content {
		assert.NoError(t, content.Schema.Value.VisitJSON(fields, openapi3.EnableJSONSchema2020()), line)
	}
}
