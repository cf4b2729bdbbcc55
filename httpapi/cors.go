package httpapi

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
)

// Config.CORSOrigins is one list for two decisions: checkOrigin accepts the requests of those origins,
// and the headers in this file let their pages read the responses (https://fetch.spec.whatwg.org).
//
// Access-Control-Allow-Credentials is never sent, so a page must set the Authorization header itself.
// That is also what lets browsers treat "*" as a wildcard for headers.

// Constant header values, which must never be modified.
var (
	varyOrigin         = []string{"Origin"}
	corsExposedHeaders = []string{"*"}
	corsAllowedHeaders = []string{"Authorization, *"} // the wildcard excludes Authorization
	corsAllowedMethods = []string{"GET, HEAD, PUT, PATCH, POST, DELETE"}

	// corsMaxAge is in seconds. A cached preflight grants nothing, because each request is checked.
	corsMaxAge = []string{"7200"}
)

// preflightRoute serves the preflights of listed origins for all paths, so that a page can read the
// error for a wrong path or method. Browsers send them without credentials.
var preflightRoute = route{op: otherOp, permission: public, handler: call.HandleUncheckedQuery(servePreflight)}

// originPattern matches a scheme, a host in ASCII and an optional port.
var originPattern = regexp.MustCompile(`^[a-z][a-z0-9+.-]*://([a-z0-9._-]+|\[[0-9a-f:]+\])(:[1-9][0-9]{0,4})?$`)

// CheckCORSOrigin returns an error unless an entry of Config.CORSOrigins is written exactly as browsers
// send it in the Origin header. Any other entry would never match, or would match untrusted pages.
func CheckCORSOrigin(origin string) error {
	if strings.Contains(origin, "*") {
		return fmt.Errorf("%q: wildcards are not supported, because every matching website could use the database through its visitors' browsers: list each origin, such as https://app.example.com", origin)
	}
	parsed, err := url.Parse(origin)
	if err != nil || !originPattern.MatchString(origin) {
		return fmt.Errorf("%q is not an origin: use SCHEME://HOST[:PORT] in lowercase ASCII, without a path or a trailing slash, such as https://app.example.com", origin)
	}
	defaultPorts := map[string]string{"http": ":80", "https": ":443"}
	if port := defaultPorts[parsed.Scheme]; port != "" && strings.HasSuffix(origin, port) {
		return fmt.Errorf("%q: browsers omit the default port: use %s", origin, strings.TrimSuffix(origin, port))
	}
	return nil
}

// hasListedOrigin reports whether a request comes from a page of one of Config.CORSOrigins.
func (s *Server) hasListedOrigin(r *http.Request) bool {
	origins := r.Header["Origin"]
	return len(origins) == 1 && slices.Contains(s.config.CORSOrigins, origins[0])
}

// isListedPreflight reports whether a browser asks if a page of a listed origin may send a request.
func (s *Server) isListedPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && len(r.Header["Access-Control-Request-Method"]) > 0 && s.hasListedOrigin(r)
}

// setCORSHeaders lets a page of a listed origin read the response, whether or not the request succeeds.
func (s *Server) setCORSHeaders(w http.ResponseWriter, r *http.Request) {
	if len(s.config.CORSOrigins) == 0 {
		return
	}
	header := w.Header()
	header["Vary"] = varyOrigin
	if s.hasListedOrigin(r) {
		header["Access-Control-Allow-Origin"] = r.Header["Origin"]
		header["Access-Control-Expose-Headers"] = corsExposedHeaders
	}
}

func servePreflight(c *call.Call) error {
	header := c.Response.Header()
	header["Access-Control-Allow-Methods"] = corsAllowedMethods
	header["Access-Control-Allow-Headers"] = corsAllowedHeaders
	header["Access-Control-Max-Age"] = corsMaxAge
	c.Response.Status = http.StatusNoContent
	c.Response.Finish()
	return nil
}

// checkCORSCredentials rejects the Basic scheme in a cross-origin request. A browser remembers the
// password that was entered in its own login dialog, and a page can have it attached to a POST that
// needs no preflight. No browser attaches another scheme.
func checkCORSCredentials(r *http.Request) error {
	scheme, _, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if strings.EqualFold(scheme, "basic") {
		return problem.Reject(problem.PermissionDenied, `web pages of other origins cannot use Basic authentication: send "Authorization: Bearer PASSWORD"`)
	}
	return nil
}
