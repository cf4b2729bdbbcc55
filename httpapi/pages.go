package httpapi

import (
	_ "embed"
	"fmt"
	"net/http"
	httppprof "net/http/pprof"
	"runtime/pprof"
	"strings"

	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/httpapi/web"
)

// openAPI is the OpenAPI 3.1 document of the API. Tests compare it with the routes and with real
// responses.
//
//go:embed openapi.json
var openAPI []byte

// quickStart is the response to GET / for clients other than browsers. Its argument is the host,
// with the path prefix of a proxy.
const quickStart = `Rondo, a leaderless key-value database.
Write:    curl -X PUT http://%[1]s/v1/kv/carts/alice -d '{"items":3}'
Read:     curl http://%[1]s/v1/kv/carts/alice
Inspect:  http://%[1]s/ in a browser, or /v1/cluster  /v1/events  /v1/explain/carts/alice
API:      http://%[1]s/docs in a browser, or /openapi.json
`

// serveRoot serves the console to browsers, and a quick start to other clients.
func serveRoot(c *call.Call) error {
	if strings.Contains(c.Request.Header.Get("Accept"), "text/html") {
		return serveConsole(c)
	}
	c.Response.SendText(fmt.Sprintf(quickStart, printableHost(c.Request)+c.ForwardedPrefix()))
	return nil
}

// printableHost returns the Host of a request, or the default address if it is not safe to echo.
func printableHost(r *http.Request) string {
	if r.Host == "" || len(r.Host) > 255 || !call.IsPrintable(r.Host) {
		return "127.0.0.1:7070"
	}
	return r.Host
}

// serveConsole serves a file of the web console.
func serveConsole(c *call.Call) error {
	return serveWebFile(c, strings.TrimPrefix(call.RawPath(c.Request.URL), consolePrefix))
}

// serveReference serves the page that displays the OpenAPI document.
func serveReference(c *call.Call) error { return serveWebFile(c, web.Reference) }

func serveWebFile(c *call.Call, name string) error {
	status := web.Serve(c.Response.Writer(), c.Request, name)
	if status == 0 {
		return c.NoSuchPathError()
	}
	c.Response.MarkStarted(status)
	return nil
}

func serveOpenAPI(c *call.Call) error {
	c.Response.BeginJSON(http.StatusOK)
	c.Response.SendWithLength(int64(len(openAPI)), func() {
		c.Response.SendChunk(openAPI)
		c.Response.Finish()
	})
	return nil
}

// serveProblemPage serves the help page for an error code.
func serveProblemPage(c *call.Call) error {
	page, found := problem.HelpPage(strings.TrimPrefix(c.Request.URL.Path, problem.PagePrefix))
	if !found {
		return problem.Reject(problem.NoSuchPath, "there is no error code with this name")
	}
	c.Response.SendText(page)
	return nil
}

// serveProfile serves a profile of the process, as net/http/pprof does. Even if anonymous clients have
// admin permission, they get profiles only over the loopback interface.
func (s *Server) serveProfile(c *call.Call) error {
	if c.User == s.anonymous && !c.IsFromThisMachine() {
		return c.UnauthenticatedError("profiles require admin credentials, or a connection from the same machine")
	}

	var serve http.HandlerFunc
	switch name := strings.TrimPrefix(c.Request.URL.Path, profilePrefix); {
	case name == "profile":
		serve = httppprof.Profile
	case name == "trace":
		serve = httppprof.Trace
	case pprof.Lookup(name) != nil:
		serve = httppprof.Handler(name).ServeHTTP
	default:
		return c.NoSuchPathError()
	}
	c.Response.MarkStarted(http.StatusOK)
	serve(c.Response.Writer(), c.Request)
	return nil
}
