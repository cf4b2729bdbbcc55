package browser

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// The API reference shows the whole OpenAPI document without a login, and its commands work.
func TestAPIReference(t *testing.T) {
	node := cluster(t, 1, nil)[0].URL()
	b := open(t, node)
	link := enabled("header a", "API")
	b.until("!!" + link)
	b.do(chromedp.Navigate(eval[string](b, link+".href") + "#put"))
	b.shows("Write consistency level")
	b.shows("quorum_timeout")
	b.inspect("reference")
	command := eval[string](b, "document.querySelector('#put .example pre').innerText")
	if output, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, output)
	}
	got := request(t, "GET", node+"/v1/kv/carts/alice?raw=true", "")
	assert.Equal(t, `{"items":3}`, got, command)

	// A link leads to its schema even if the search hides that.
	b.act("document.querySelector('[type=search]')", "element.value = 'put blind'; element.dispatchEvent(new Event('input'))")
	b.until("!!document.getElementById('put') && !document.getElementById('listUsers') && !document.getElementById('schema-WriteResult')")
	b.press("WriteResult")
	b.until("document.getElementById('schema-WriteResult')?.innerText.includes('receipt')")

	eval[any](b, "document.querySelectorAll('details:not([open]) summary').forEach((summary) => summary.click())")
	b.until("!document.querySelector('details:not([open])')")
	faults := eval[[]string](b, `fetch('/openapi.json').then((response) => response.text()).then((text) => [
		...[...text.matchAll(/"operationId": "(.*?)"/g)].map((match) => match[1]),
		...[...document.querySelectorAll('a[href^="#"]')].map((link) => link.hash.slice(1)),
	].filter((id) => !document.getElementById(id)).concat(
		document.body.textContent.match(/.{0,60}(undefined|\[object ).{0,60}/g) ?? [],
	))`)
	if len(faults) > 0 {
		t.Errorf("missing entries, or gaps in the text: got %q, want none", faults)
	}
}

// A browser lets a page of a listed origin use the API, and no other page.
func TestCORS(t *testing.T) {
	site := func() string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "<!doctype html><title>An application</title>")
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	listed, other := site(), site()
	node := cluster(t, 1, func(all []*proc.Process) {
		all[0].Args = append(all[0].Args, "--cors-origins", listed)
	})[0].URL()
	b := open(t, listed, "status of 401", "status of 403", "blocked by CORS policy", "net::ERR_")
	b.allowHost(node)
	b.allowHost(other)

	got := eval[[]any](b, fmt.Sprintf(`(async (node) => {
		const written = await fetch(node + '/v1/kv/b/k', { method: 'PUT', body: '1', headers: { 'Content-Type': 'application/json', 'Rondo-Context': 'none' } })
		const refused = await fetch(node + '/v1/kv/b/k', { headers: { Authorization: 'Bearer wrong' } })
		const tables = await fetch(node, { method: 'POST', body: '{}', headers: {
			'Content-Type': 'application/x-amz-json-1.0',
			'X-Amz-Target': 'DynamoDB_20120810.ListTables',
			'Amz-Sdk-Request': 'attempt=1',
		} })
		const watch = new EventSource(node + '/v1/watch/b')
		const watched = await new Promise((resolve) => { watch.onopen = watch.onerror = resolve })
		watch.close()
		return [written.headers.has('Rondo-Context'), (await refused.json()).code, await tables.text(), watched.type]
	})(%s)`, js(node)))
	if want := `[true unauthenticated {"TableNames":[]} open]`; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}

	b.do(chromedp.Navigate(other))
	got = eval[[]any](b, fmt.Sprintf(`Promise.allSettled([
		fetch(%[1]s + '/v1/kv/b/k'),
		fetch(%[1]s + '/v1/kv/b', { method: 'POST', mode: 'no-cors', body: '[{"put":"k","value":2}]' }),
	]).then((results) => results.map((result) => result.status))`, js(node)))
	stored := request(t, "GET", node+"/v1/kv/b/k?raw=true", "")
	assert.Equal(t, "rejected", got[0], "a write from another origin")
	assert.Equal(t, "1", strings.TrimSpace(stored), "a write from another origin")
}
