//go:build system

package faults

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

// curl runs curl as admin, and returns the body of the response.
func (p *proxy) curl(input io.Reader, path string, args ...string) (string, error) {
	cmd := exec.CommandContext(p.t.Context(), "curl", slices.Concat(args, []string{
		"--silent", "--fail-with-body", "--noproxy", "*",
		"--cacert", filepath.Join(p.Dir, "ca.pem"),
		"--user", auth.AdminName + ":" + p.secret.AdminPassword(),
		"--connect-to", "::" + p.Address,
		"https://" + secret.ServerName + path,
	})...)
	cmd.Stdin = input
	body, err := cmd.Output()
	return string(body), err
}

// A token of 4 KiB reaches a node; 60 nodes need about a third of that. A browser that reconnects sends two.
func (c *proxiedCluster) testResumeTokens() {
	if _, err := exec.LookPath("curl"); err != nil {
		effort.Missing(c.t, "the program curl is needed: "+err.Error())
	}
	const path = "/v1/watch/followed?wait=1ms"
	_, err := admin.SetBucket(c.t.Context(), c.direct, "followed", api.Bucket{N: 3, Resolve: "lww", KeepChanges: "1h"})
	c.must(err)
	token := strings.Repeat("A", 4<<10)
	for _, p := range c.startProxies() {
		for _, test := range []struct{ query, header string }{{"&since=" + token, ""}, {"", token}, {"&since=" + token, token}} {
			p.until(func(context.Context) error { // a node may not know the setting yet
				body, err := p.curl(nil, path+test.query, "--header", "Last-Event-ID: "+test.header)
				return poll.Expect(strings.Contains(body, string(api.ResetInvalidToken)), "got %q and %v, want a reset for the token", body, err)
			})
		}
	}
}

// An import may exceed every limit on bodies, and curl notices an export that is cut off.
func (c *proxiedCluster) testTransfers() {
	if _, err := exec.LookPath("curl"); err != nil {
		effort.Missing(c.t, "the program curl is needed: "+err.Error())
	}
	// The keys of a group are exported in order, so siblings=fail fails after the first line.
	const lines = `{"key":"g/a","content_type":"application/json","value":1}
{"key":"g/b","values":[{"content_type":"application/json","value":2},{"content_type":"application/json","value":1}]}
`
	c.awaitHealed(proxyPatience) // on a busy machine, the largest values make the nodes suspect each other
	_, err := admin.SetBucket(c.t.Context(), c.direct, "transfers", api.Bucket{N: 3, Resolve: "siblings", Group: "/"})
	c.must(err)
	blankLines := strings.Repeat(strings.Repeat(" ", 1023)+"\n", api.MaxRestoreBytes/1024)

	// HAProxy must not negotiate HTTP/2, over which version 2.6 hides that a response was cut off.
	proxies := map[string][]*proxy{
		"1.1": c.startProxies(),
		"2":   {startProxy(c.t, nginxHTTP, c.backends, " ssl;", " ssl http2;")},
	}
	for version, group := range proxies {
		for _, p := range group {
			name := fmt.Sprintf("%s with HTTP/%s", p.config, version)
			input := io.MultiReader(strings.NewReader(blankLines), strings.NewReader(lines))
			body, err := p.curl(input, "/v1/import/transfers?w=all", "-X", "POST", "-T", "-")
			require.NoError(c.t, err, "%s: %s", name, body)
			assert.Contains(c.t, body, `"imported":2,`, name)

			body, err = p.curl(nil, "/v1/export/transfers", "--write-out", "%{http_version}")
			require.NoError(c.t, err, "%s: %s", name, body)
			assert.Equal(c.t, lines+version, body, name)

			body, err = p.curl(nil, "/v1/export/transfers?siblings=fail")
			assert.Error(c.t, err, "%s: %s", name, body)
			assert.NotContains(c.t, body, "has_siblings", "%s: the export failed before its first line", name)
		}
	}
}
