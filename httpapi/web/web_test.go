package web

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// serve asks for a file, and returns the answer.
func serve(t *testing.T, name string, header ...string) *http.Response {
	t.Helper()
	r := httptest.NewRequest(http.MethodGet, "/console/"+name, nil)
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	if status := Serve(w, r, name); status != w.Code && status != 0 {
		t.Errorf("%s: got %d, and the answer has %d", name, status, w.Code)
	} else if status == 0 {
		return nil
	}
	return w.Result()
}

// The page is small, loads nothing from elsewhere, and has no script of its own: the policy that it
// comes with allows none.
func TestFiles(t *testing.T) {
	total := 0
	for name, f := range all() {
		total += len(f.zipped)
		resp := serve(t, name, "Accept-Encoding", "gzip, br")
		policy := resp.Header.Get("Content-Security-Policy")
		assert.Regexp(t, "^default-src 'self';", policy, name)
		assert.NotContains(t, policy, "unsafe", name)
		assert.NotEmpty(t, f.kind, name)
		assert.Equal(t, "nosniff", resp.Header.Get("X-Content-Type-Options"), name)
		z, err := gzip.NewReader(resp.Body)
		require.NoError(t, err)
		unzipped, err := io.ReadAll(z)
		require.NoError(t, err, name)
		assert.Equal(t, string(f.plain), string(unzipped), name)
		text := strings.ReplaceAll(string(f.plain), "http://www.w3.org/", "") // names, not addresses
		for _, bad := range []string{
			`https?://`, `\sstyle="`, `\son[a-z]+="`, `<script>`, `innerHTML`, `\beval\(`,
			`(href|src)(=|: )\W/`, // would leave the path prefix of a proxy
		} {
			if found := regexp.MustCompile(bad).FindString(text); found != "" {
				t.Errorf("%s has %s, want no match of %s", name, found, bad)
			}
		}
	}
	t.Logf("%d bytes in all", total)
	assert.LessOrEqual(t, total, 150_000, "compressed size of the console")
}

// Every module that a file asks for is there, and those of the first page are asked for at once.
func TestModules(t *testing.T) {
	first := string(all()[page].plain)
	for _, name := range []string{"app.js", "cluster.js"} {
		for _, m := range regexp.MustCompile(`from '\./([^']+)'`).FindAllStringSubmatch(string(all()[name].plain), -1) {
			if !strings.Contains(first, "console/"+m[1]) {
				t.Errorf("%s needs %s, which %s does not load ahead", name, m[1], page)
			}
		}
	}
	for name, f := range all() {
		for _, m := range regexp.MustCompile(`(?:from |import\()'\./([^']+)'`).FindAllStringSubmatch(string(f.plain), -1) {
			if _, ok := all()[m[1]]; !ok {
				t.Errorf("%s needs %s, which is not there", name, m[1])
			}
		}
	}
}

func TestServe(t *testing.T) {
	resp := serve(t, "")
	assert.Regexp(t, "^text/html", resp.Header.Get("Content-Type"))
	resp = serve(t, "", "If-None-Match", resp.Header.Get("ETag"))
	if resp.StatusCode != 304 {
		t.Errorf("a browser that has the page gets %d, want 304", resp.StatusCode)
	}
	for _, name := range []string{"x", "../web.go", "files", "%2e%2e/web.go"} {
		if got := serve(t, name); got != nil {
			t.Errorf("%s: got status %d, want no such file", name, got.StatusCode)
		}
	}
	b, err := io.ReadAll(serve(t, Play).Body)
	require.NoError(t, err)
	assert.Contains(t, string(b), "<html data-play lang")
}
