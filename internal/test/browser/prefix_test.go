package browser

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"
)

// proxyUnderPrefix serves a node under /db/rondo/ and normalizes paths, as nginx does. It returns the
// URL without the final slash. A request for anything else fails the test.
func proxyUnderPrefix(t *testing.T, node string) string {
	t.Helper()
	const prefix = "/db/rondo"
	target, err := url.Parse(node)
	require.NoError(t, err)
	forward := http.StripPrefix(prefix, httputil.NewSingleHostReverseProxy(target))
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		normalized := path.Clean(r.URL.Path)
		if strings.HasSuffix(r.URL.Path, "/") {
			normalized += "/"
		}
		if !strings.HasPrefix(normalized, prefix+"/") {
			t.Errorf("got a request for %s, want only requests under %s", r.URL, prefix)
		}
		r.URL = &url.URL{Path: normalized, RawQuery: r.URL.RawQuery}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL + prefix
}

// The console and the API reference work under a path prefix, and reach the keys that they show.
func TestPathPrefix(t *testing.T) {
	node := cluster(t, 1, nil)[0].URL()
	base := proxyUnderPrefix(t, node)
	request(t, "PUT", node+"/v1/kv/accounts/root", "other bucket")
	b := open(t, base+"/")
	checkLinks := func() {
		t.Helper()
		for _, link := range eval[[]string](b, "[...document.querySelectorAll('a[href], img')].map((e) => e.href ?? e.src)") {
			if !strings.HasPrefix(link, base+"/") {
				t.Errorf("got a link to %s, want one under %s", link, base)
			}
		}
	}
	b.shows("curl '" + base + "/v1/history'")
	checkLinks()
	b.openNode("n1")
	b.shows("Uptime")
	checkLinks()

	for _, key := range []string{"../accounts/root", "..", "a//b"} {
		escaped := url.PathEscape(key)
		request(t, "PUT", node+"/v1/kv/sessions/"+escaped, "value of "+key)
		b.visit("#/data/sessions/" + escaped)
		b.shows("value of " + key)
		b.shows("curl '" + base + "/v1/kv/sessions/?key=" + escaped + "'")
		b.press("Delete")
		b.answer("Delete")
		b.shows("Deleted " + key)
	}
	if got, want := request(t, "GET", node+"/v1/kv/sessions", ""), `"keys":[]`; !strings.Contains(got, want) {
		t.Errorf("after the deletes: got %s, want %s", got, want)
	}

	b.do(chromedp.Navigate(eval[string](b, enabled("header a", "API")+".href") + "#put"))
	b.shows(base + "/v1/kv/carts/alice")
	checkLinks()
	server := eval[string](b, "fetch('openapi.json').then(async (r) => new URL((await r.json()).servers[0].url, r.url).href)")
	if want := base + "/"; server != want {
		t.Errorf("the OpenAPI document names the server %s, want %s", server, want)
	}
}
