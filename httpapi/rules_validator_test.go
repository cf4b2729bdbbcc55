package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/httpapi/problem"
)

func init() {
	// The validation library has no decoder for HTML, which the OpenAPI document describes as a string.
	openapi3filter.RegisterBodyDecoder("text/html", openapi3filter.PlainBodyDecoder)
	openapi3filter.RegisterBodyDecoder("application/json", decodeJSONBody)
}

// decodeJSONBody accepts an object that has a field twice, because Rondo returns values unchanged. From
// Go 1.27 on, the decoder of the validation library does not.
func decodeJSONBody(body io.Reader, _ http.Header, _ *openapi3.SchemaRef, _ openapi3filter.EncodingFn) (any, error) {
	decoder := json.NewDecoder(body)
	decoder.UseNumber()
	var value any
	err := decoder.Decode(&value)
	return value, err
}

// Validator checks requests and responses against an OpenAPI document. It is safe for concurrent
// use.
//
// It handles three things that OpenAPI cannot express. A key is the rest of the path, including
// slashes. With raw=true, a 200 response has the value's own type and bytes, even if that type is
// JSON. And a schema for application/x-ndjson applies to each line.
type Validator struct {
	doc *openapi3.T
}

// loadDocument parses and validates the OpenAPI document once, for all tests. They must not change it.
var loadDocument = sync.OnceValues(func() (*openapi3.T, error) {
	doc, err := openapi3.NewLoader().LoadFromData(openAPI)
	if err != nil {
		return nil, err
	}
	return doc, doc.Validate(context.Background())
})

// validator returns a Validator for the document that nodes serve, which must itself be valid.
func validator(t testing.TB) *Validator {
	t.Helper()
	doc, err := loadDocument()
	require.NoError(t, err)
	return &Validator{doc: doc}
}

// Operations lists what the document describes, as "GET /v1/kv/{bucket}/{key}".
func (v *Validator) Operations() []string {
	var out []string
	for path, item := range v.doc.Paths.Map() {
		for method := range item.Operations() {
			out = append(out, method+" "+path)
		}
	}
	return out
}

// Check validates one request and its response. A request that the document does not allow is an
// error if the server accepted it; otherwise only the response is checked. A path or method that is
// not in the document must get a 404 or 405.
func (v *Validator) Check(req *http.Request, reqBody []byte, resp *http.Response, respBody []byte) error {
	route, params := v.find(req)
	if route == nil {
		code := problemCode(respBody)
		if params != nil && resp.StatusCode == http.StatusMethodNotAllowed &&
			resp.Header.Get("Allow") != "" && (code == string(problem.MethodNotAllowed) || req.Method == http.MethodHead) ||
			params == nil && resp.StatusCode == http.StatusNotFound &&
				(code == string(problem.NoSuchPath) ||
					req.Method == http.MethodHead) {
			return nil
		}
		return fmt.Errorf("%s %s is not in the document, and the answer is %d %s", req.Method, req.URL.EscapedPath(), resp.StatusCode, code)
	}
	input := &openapi3filter.RequestValidationInput{
		Request: req, PathParams: params, Route: route,
		Options: &openapi3filter.Options{
			ExcludeRequestBody: true, IncludeResponseStatus: true, SkipSettingDefaults: true,
			AuthenticationFunc: openapi3filter.NoopAuthenticationFunc,
		},
	}
	ctx := context.Background()
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusNotFound, http.StatusRequestEntityTooLarge,
		http.StatusUnsupportedMediaType:
	default:
		if err := openapi3filter.ValidateRequest(ctx, input); err != nil {
			return fmt.Errorf("%s %s was accepted with %d, but: %w", req.Method, req.URL, resp.StatusCode, err)
		}
		if err := v.strict(route, req, reqBody); err != nil {
			return fmt.Errorf("%s %s was accepted with %d, but: %w", req.Method, req.URL, resp.StatusCode, err)
		}
	}
	// The default response must not hide a status that is missing from an operation.
	statusesOfAllRoutes := []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusGatewayTimeout}
	if route.Operation.Responses.Status(resp.StatusCode) == nil && !slices.Contains(statusesOfAllRoutes, resp.StatusCode) {
		return fmt.Errorf("%s %s: status %d is not in the document", req.Method, req.URL, resp.StatusCode)
	}
	if req.Method == http.MethodHead || resp.StatusCode == http.StatusNotModified {
		// the library checks nothing there
		r := cmp.Or(route.Operation.Responses.Status(resp.StatusCode), route.Operation.Responses.Default())
		return headers(r.Value, resp.Header)
	}
	isHistory := resp.StatusCode < 300 && req.URL.Query().Get("history") == "true"
	answer := &openapi3filter.ResponseValidationInput{
		RequestValidationInput: input, Status: resp.StatusCode, Header: resp.Header,
		Body: io.NopCloser(bytes.NewReader(respBody)),
		Options: &openapi3filter.Options{
			IncludeResponseStatus: true,
			ExcludeResponseBody: resp.StatusCode < 300 && req.URL.Query().Get("raw") == "true" ||
				isHistory || isLines(resp.Header),
		},
	}
	err := openapi3filter.ValidateResponse(ctx, answer)
	if err == nil && isHistory {
		var page any
		if err = json.Unmarshal(respBody, &page); err == nil {
			err = v.doc.Components.Schemas["KeyHistory"].Value.VisitJSON(page, openapi3.EnableJSONSchema2020())
		}
	}
	if err == nil && isLines(resp.Header) {
		err = lines(route, resp.StatusCode, respBody)
	}
	if err != nil {
		return fmt.Errorf("answer %d to %s %s: %w", resp.StatusCode, req.Method, req.URL, err)
	}
	return nil
}

// ndjson is the content type of responses with one JSON document per line.
const ndjson = "application/x-ndjson"

func isLines(h http.Header) bool { return h.Get("Content-Type") == ndjson }

// lines checks each line of a response against the schema.
func lines(route *routers.Route, status int, body []byte) error {
	r := route.Operation.Responses.Status(status)
	if r == nil || r.Value.Content[ndjson] == nil {
		return errors.New("the document has no " + ndjson + " for this status")
	}
	for line := range bytes.Lines(body) {
		var document any
		if err := json.Unmarshal(line, &document); err != nil ||
			!bytes.HasSuffix(line, []byte("\n")) {
			return fmt.Errorf("%q is not a line of JSON: %v", line, err)
		}
		if err := r.Value.Content[ndjson].Schema.Value.VisitJSON(document, openapi3.EnableJSONSchema2020()); err != nil {
			return fmt.Errorf("line %q: %w", line, err)
		}
	}
	return nil
}

// find matches a request on its raw path, as the server does. If there is no route, params is
// non-nil if the path exists for other methods.
func (v *Validator) find(req *http.Request) (*routers.Route, map[string]string) {
	path := req.URL.EscapedPath()
	for pattern, item := range v.doc.Paths.Map() {
		params, ok := match(pattern, path)
		if !ok {
			continue
		}
		method := req.Method
		operation := item.GetOperation(method)
		if operation == nil && method == http.MethodHead {
			operation = item.Get
		}
		if operation == nil {
			return nil, params
		}
		return &routers.Route{
			Spec: v.doc, Path: pattern, PathItem: item, Method: method, Operation: operation,
		}, params
	}
	return nil, nil
}

// match compares a path with a pattern, in which {key} matches all the rest.
func match(pattern, path string) (map[string]string, bool) {
	params := map[string]string{}
	for {
		at := strings.IndexByte(pattern, '{')
		if at < 0 {
			return params, pattern == path
		}
		if !strings.HasPrefix(path, pattern[:at]) {
			return nil, false
		}
		path = path[at:]
		name, rest, _ := strings.Cut(pattern[at+1:], "}")
		end := strings.IndexByte(path, '/')
		if end < 0 || name == "key" {
			end = len(path)
		}
		value, err := url.PathUnescape(path[:end])
		if err != nil {
			return nil, false
		}
		params[name] = strings.ToValidUTF8(value, "?")
		pattern, path = rest, path[end:]
	}
}

// strict rejects unknown or repeated parameters, and bodies that do not match their schema.
func (v *Validator) strict(route *routers.Route, req *http.Request, body []byte) error {
	for name, values := range req.URL.Query() {
		p := cmp.Or(route.Operation.Parameters.GetByInAndName("query", name), route.PathItem.Parameters.GetByInAndName("query", name))
		if p == nil {
			return fmt.Errorf("the parameter %q is not in the document", name)
		}
		if len(values) > 1 && !p.Schema.Value.Type.Is("array") {
			return fmt.Errorf("the parameter %q is there twice", name)
		}
	}
	if route.Operation.RequestBody == nil {
		return nil
	}
	content := route.Operation.RequestBody.Value.Content["application/json"]
	isOmitted := len(body) == 0 && !route.Operation.RequestBody.Value.Required
	if content == nil || isOmitted {
		return nil
	}
	var document any
	if err := json.Unmarshal(body, &document); err != nil {
		return fmt.Errorf("the body is not JSON: %w", err)
	}
	return content.Schema.Value.VisitJSON(document, openapi3.EnableJSONSchema2020())
}

// headers checks that a response has all required headers.
func headers(r *openapi3.Response, h http.Header) error {
	for name, header := range r.Headers {
		if header.Value.Required && h.Get(name) == "" {
			return errors.New("the answer has no header " + name)
		}
	}
	return nil
}

func problemCode(body []byte) string {
	var doc struct{ Code string }
	if json.Unmarshal(body, &doc) != nil {
		return ""
	}
	return doc.Code
}
