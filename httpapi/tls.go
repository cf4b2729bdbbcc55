package httpapi

import (
	"fmt"
	"html"
	"net/http"
	"strings"

	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
)

// caPath is the path of the cluster's CA certificates.
const caPath = "/v1/ca.pem"

// useHTTPSPage is the response to a browser that uses plain HTTP. Its argument is the host. It is not a
// redirect, which would loop behind a proxy that terminates TLS.
const useHTTPSPage = `<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width">
<title>Rondo requires HTTPS</title>
<h1>This Rondo node requires HTTPS</h1>
<p>Continue at <a href="https://%[1]s/">https://%[1]s/</a>.
<p>Your browser will warn about the certificate, unless the node has one from a CA that it trusts (<code>--http-cert</code>, <code>RONDO_HTTP_CERT</code>).
<p>For curl and other clients, download the <a href="/v1/ca.pem">cluster's CA certificate</a>. Do not add it to your browser.
<p>If a proxy in front of the node terminates TLS, start the node with <code>--plain-http</code> (<code>RONDO_PLAIN_HTTP</code>).
`

// servePlainHTTPRefusal tells a client how to connect with HTTPS.
func servePlainHTTPRefusal(c *call.Call) error {
	if c.Request.Method != http.MethodGet || !strings.Contains(c.Request.Header.Get("Accept"), "text/html") {
		return errHTTPSRequired
	}
	c.Response.Header().Set("Content-Security-Policy", "default-src 'none'")
	page := fmt.Sprintf(useHTTPSPage, html.EscapeString(printableHost(c.Request)))
	c.Response.Send(http.StatusBadRequest, "text/html; charset=utf-8", []byte(page))
	return nil
}

// errHTTPSRequired is the error for a plain HTTP request that the node does not accept.
var errHTTPSRequired error = problem.Invalid(`this node accepts requests from other machines only over HTTPS: use https:// instead of http://, and trust the CA certificate from GET /v1/ca.pem, as in curl --cacert ca.pem; if a proxy in front of the node terminates TLS, start the node with --plain-http (RONDO_PLAIN_HTTP)`)

// serveCACertificates serves caPath. The body is exactly what the checksum in the node's log covers.
func (s *Server) serveCACertificates(c *call.Call, _ struct{}) error {
	if s.config.CACertificates == nil {
		return problem.Reject(problem.NoSuchPath, "this node has no CA certificate, because it has no cluster secret: see --secret-file (RONDO_SECRET_FILE)")
	}
	c.Response.Send(http.StatusOK, "application/x-pem-file", s.config.CACertificates())
	return nil
}

func parseCAQuery(c *call.Call) struct{} {
	c.RefusePretty("a certificate")
	return struct{}{}
}
