package httpapi

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/rondodb/rondo/httpapi/problem"
)

// Any web page can make a browser send requests to the nodes that its machine can reach, so the server
// rejects cross-site requests. That is not enough: a page can point its own host name at a node (DNS
// rebinding), and its requests are then same-origin. The server therefore accepts a Host only if it
// cannot be registered in public DNS, or if the operator has configured it.

// privateSuffixes are the domains under which public DNS never assigns names.
var privateSuffixes = []string{".local", ".internal", ".test", ".localhost", ".lan", ".svc"}

// checkOrigin returns an error if a request may have been caused by a web page of another origin
// that the operator has not listed.
func (s *Server) checkOrigin(r *http.Request) error {
	if s.isListedPreflight(r) { // it never has credentials, even if the request that follows does
		return nil
	}

	// A page that uses DNS rebinding has no valid credentials, and invalid ones are rejected later.
	hasCredentials := len(r.Header["Authorization"]) > 0
	if !hasCredentials {
		if err := s.checkHostName(r); err != nil {
			return err
		}
	}

	switch {
	case !s.isCrossOrigin(r), isLinkToPublicPage(r):
		return nil
	case s.hasListedOrigin(r):
		return checkCORSCredentials(r)
	}
	return problem.Reject(problem.PermissionDenied, "the request comes from a web page of another site: if that site is yours, add its origin to --cors-origins (RONDO_CORS_ORIGINS); if it is the console behind a proxy, add the proxy's host name to --http-names (RONDO_HTTP_NAMES)")
}

// checkHostName returns an error if a request may have reached this node through DNS rebinding.
func (s *Server) checkHostName(r *http.Request) error {
	host := hostname(r.Host)
	if !AcceptsHostName(host, s.config.Names) {
		return problem.Reject(problem.PermissionDenied, "the host name %s is not allowed, to protect against DNS rebinding: use the node's IP address, or add the name to --http-names (RONDO_HTTP_NAMES)", problem.QuoteInput(host))
	}
	return nil
}

// isCrossOrigin reports whether a browser has marked a request as caused by a page of another origin.
func (s *Server) isCrossOrigin(r *http.Request) bool {
	if len(r.Header["Sec-Fetch-Site"]) == 0 && (len(r.Header["Origin"]) == 0 || s.originHasOwnName(r)) {
		return false
	}
	// http.CrossOriginProtection allows all reads. But a page can embed a value as a script or an
	// image, and observe whether it loads, so reads are checked like writes.
	asWrite := *r
	asWrite.Method = http.MethodPost
	return s.crossOrigin.Check(&asWrite) != nil
}

// originHasOwnName reports whether the host of a request's origin is one of Config.Names. Over plain HTTP,
// browsers send no Sec-Fetch-Site, and a proxy may have replaced the Host. Nothing else then identifies
// the console's requests.
func (s *Server) originHasOwnName(r *http.Request) bool {
	origin, err := url.Parse(r.Header.Get("Origin"))
	return err == nil && matchesHostName(origin.Hostname(), s.config.Names)
}

// isLinkToPublicPage reports whether a request navigates to the console, the API reference or a help
// page. None of them contains data.
func isLinkToPublicPage(r *http.Request) bool {
	if r.Method != http.MethodGet || r.Header.Get("Sec-Fetch-Dest") != "document" {
		return false
	}
	return r.URL.Path == "/" || r.URL.Path == referencePath || strings.HasPrefix(r.URL.Path, problem.PagePrefix)
}

// AcceptsHostName reports whether a node with these Config.Names accepts a host name: either it is
// one of them, or no public site can have it.
func AcceptsHostName(host string, names []string) bool {
	return isAddressOrUnqualified(host) || matchesHostName(host, privateSuffixes) || matchesHostName(host, names)
}

// hostname returns a Host header without its port and its trailing dot. An IPv6 address keeps its port.
func hostname(host string) string {
	if !strings.HasPrefix(host, "[") {
		host, _, _ = strings.Cut(host, ":")
	}
	return strings.TrimSuffix(host, ".")
}

// isAddressOrUnqualified reports whether a host is an IP address, a name without dots, or empty, which
// no browser sends.
func isAddressOrUnqualified(host string) bool {
	if strings.IndexByte(host, '.') < 0 || host[0] == '[' {
		return true
	}
	_, err := netip.ParseAddr(host)
	return err == nil
}

// matchesHostName reports whether a host is in a list of names, ignoring case. An entry that begins
// with a dot matches all subdomains.
func matchesHostName(host string, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		if !strings.HasPrefix(name, ".") {
			return strings.EqualFold(host, name)
		}
		suffix := host[max(0, len(host)-len(name)):]
		return strings.EqualFold(suffix, name)
	})
}
