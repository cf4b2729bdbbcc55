package browser

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

// The TypeScript client works on a page of another origin, and allows for what browsers hide from it.
func TestTypeScriptClient(t *testing.T) {
	site := serveTypeScriptClient(t)
	node := cluster(t, 1, func(all []*proc.Process) {
		all[0].Args = append(all[0].Args, "--cors-origins", site)
	})[0].URL()
	request(t, "PUT", node+"/v1/buckets/exact", `{"consistency":"linearizable"}`)
	request(t, "PUT", node+"/v1/buckets/merged", `{"resolve":"merge"}`)
	b := open(t, site, "status of 401", "status of 404", "status of 412", "status of 503", "net::ERR_")

	// run returns the result of a function body as a string, or the class and the code of its error.
	run := func(address, body string) string {
		b.allowHost(address)
		return eval[string](b, fmt.Sprintf(`import('/index.js').then(async ({ Client }) => {
			const address = %s
			const db = new Client(address, { timeoutMs: 60000 })
			%s
		}).then(String, (error) => error.name + ' ' + (error.code ?? error.message))`, js(address), body))
	}

	assert.Equal(t, "9007199254740993,..", run(node, `
		await db.put('plain', '..', new TextEncoder().encode('9007199254740993'))
		const { versions } = await db.get('plain', '..')
		return [new TextDecoder().decode(versions[0].data), ...await Array.fromAsync(db.list('plain', ''))]`))
	assert.Equal(t, "1,2,3", run(node, `
		await db.update('exact', 'watched', () => 1)
		const seen = []
		for await (const { value } of db.watch('exact', 'watched')) {
			if (seen.push(value) === 3) return seen
			await db.transact([['exact', 'watched']], (txn) => txn.put('exact', 'watched', value + 1))
		}`))
	assert.Equal(t, "true", run(node, `
		const first = await db.lock('exact', 'lock', { ttlMs: 600000 })
		const [second] = await Promise.all([db.lock('exact', 'lock', { ttlMs: 600000 }), first.unlock()])
		await second.unlock()
		return second.token > first.token`))
	assert.Equal(t, "PreconditionFailedError precondition_failed", run(node, `await db.put('exact', 'watched', 0, { ifAbsent: true })`))
	assert.Equal(t, "NotAppliedError unauthenticated", run(node, `await new Client(address, { password: 'wrong' }).put('plain', 'k', 0)`))
	assert.Equal(t, "NotAppliedError unreachable", run("http://127.0.0.1:2", `await db.put('plain', 'k', 0)`), "a refused connection")

	assert.Equal(t, "true,1", run(loseFirstWrite(t, node), `
		const { replayed } = await db.patch('exact', 'counter', { n: { $add: 1 } }, { once: true })
		return [replayed, (await db.get('exact', 'counter')).value.n]`))

	// The browser's second copy conflicts with the first, which must not start the update again.
	assert.Contains(t, run(loseFirstWrite(t, node), `await db.update('exact', 'new', ({ value = 0 }) => value + 1)`), "OutcomeUnknownError")
	assert.Equal(t, "1", request(t, "GET", node+"/v1/kv/exact/new?raw=true", ""))

	for key, write := range map[string]string{
		"merged/patch": `await db.patch('merged', 'patch', { n: { $add: 1 } })`,
		"exact/patch":  `await db.patch('exact', 'patch', { n: { $add: 1 } })`,
		"merged/batch": `await db.batch('merged', [{ patch: 'batch', value: { n: { $add: 1 } } }])`,
		"plain/update": `await db.update('plain', 'update', () => ({ n: 1 }))`,
	} {
		assert.Equal(t, "OutcomeUnknownError ticket_refused", run(loseFirstWrite(t, node), write), key)
		assert.JSONEq(t, `{"n":1}`, request(t, "GET", node+"/v1/kv/"+key+"?raw=true", ""), key)
	}
}

func TestConsoleWriteIsAppliedOnce(t *testing.T) {
	node := cluster(t, 1, nil)[0].URL()
	b := open(t, loseFirstWrite(t, node), "status of 503")
	outcome := eval[string](b, `import('/console/api.js')
		.then(({ request }) => request('/v1/kv/b/k', { method: 'PUT', body: 'text', headers: { 'Rondo-Context': 'none' } }))
		.then(() => 'applied', (problem) => problem.document.code + ' ' + problem.hasUnknownOutcome)`)
	assert.Equal(t, "ticket_refused true", outcome)
	assert.Equal(t, "text", request(t, "GET", node+"/v1/kv/b/k?raw=true", ""), "there is no sibling")
}

// serveTypeScriptClient compiles the client, and returns the URL of an empty page beside its modules.
func serveTypeScriptClient(t *testing.T) string {
	tsc := cmp.Or(os.Getenv("TSC"), "tsc")
	if _, err := exec.LookPath(tsc); err != nil {
		effort.Missing(t, "there is no tsc; Debian has it in the package node-typescript")
	}
	dir := t.TempDir()
	output, err := exec.CommandContext(t.Context(), tsc, "-p", "client/typescript", "--outDir", dir).CombinedOutput()
	require.NoError(t, err, "%s", output)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "index.html"), []byte("<!doctype html><title>An application</title>"), 0o644))
	site := httptest.NewServer(http.FileServer(http.Dir(dir)))
	t.Cleanup(site.Close)
	return site.URL
}

// loseFirstWrite returns the URL of a proxy that closes the connection once the node has answered the
// first write.
func loseFirstWrite(t *testing.T, node string) string {
	target, err := url.Parse(node)
	require.NoError(t, err)
	forward := httputil.NewSingleHostReverseProxy(target)
	var lost atomic.Bool
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isWrite := r.Method == http.MethodPut || r.Method == http.MethodPatch || r.Method == http.MethodPost
		if isWrite && lost.CompareAndSwap(false, true) {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}
