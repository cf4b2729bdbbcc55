package browser

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	cdproto "github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/heapprofiler"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// request sends a request to a node, and returns the response.
func request(t *testing.T, method, url, body string, header ...string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	require.NoError(t, err)
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	require.NoError(t, err, "%s %s", method, url)
	require.Less(t, resp.StatusCode, 300, "%s %s: %s", method, url, b)
	return string(b)
}

// load writes and reads until the test ends. Some requests fail while nodes are down.
func load(t *testing.T, nodes []*proc.Process) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	var loading sync.WaitGroup
	for i, n := range nodes {
		loading.Go(func() {
			for k := 0; ctx.Err() == nil; k++ {
				for _, method := range []string{http.MethodPut, http.MethodGet, http.MethodGet} {
					req, err := http.NewRequestWithContext(ctx, method,
						fmt.Sprintf("%s/v1/kv/orders/%d-%d", n.URL(), i, k%500),
						strings.NewReader(`{"items":["tea"]}`))
					if err != nil {
						t.Error(err)
						return
					}
					if resp, err := http.DefaultClient.Do(req); err == nil {
						_, _ = io.Copy(io.Discard, resp.Body)
						resp.Body.Close()
					}
				}
				time.Sleep(20 * time.Millisecond) // paces the load
			}
		})
	}
	t.Cleanup(func() {
		stop()
		loading.Wait()
	})
}

// Each page shows its content, is accessible, and fits a phone screen.
func TestPages(t *testing.T) {
	nodes := cluster(t, 3, nil)
	load(t, nodes)
	b := open(t, nodes[0].URL())
	for _, p := range []struct{ name, hash, text string }{
		{"cluster", "#/", "Healthy: 3 of 3 nodes up"},
		{"events", "#/events", "The first ring has formed"},
		{"ring", "#/ring", "Remove"},
	} {
		b.visit(p.hash)
		b.shows(p.text)
		b.showsHealth("Healthy")
		b.inspect(p.name)
	}
	b.visit("#/")
	b.shows("Each circle: one replica")

	// The tab may contact only n1, which must relay the requests about n2.
	b.openNode("n2")
	b.shows("As n2 sees it")
	b.matches(`n3\s+alive\s+[\d.]+ [µm]?s`)
	b.matches(`in use [\d.]+ MB`)
	b.matches(`name\s+n2\s+flag`)
	b.inspect("node")
	b.tick("Show defaults")
	b.matches(`weight\s+1\s+default`)
	b.visit("#/nodes/n9")
	b.shows("The cluster has no such node.")
}

// The overview page shows that the cluster is read-only, and the age of the last backup.
func TestReadOnlyAndBackupAge(t *testing.T) {
	node := cluster(t, 1, nil)[0].URL()
	request(t, "PUT", node+"/v1/cluster/backup", fmt.Sprintf(`{"ended":%q}`, time.Now().Add(-26*time.Hour).UTC().Format(time.RFC3339)))
	request(t, "PUT", node+"/v1/cluster/read-only", `{"reason":"maintenance until 10:00 UTC"}`)
	b := open(t, node)
	b.shows("The last backup is 26 hours old.")
	b.shows("The cluster is read-only")
	b.shows("maintenance until 10:00 UTC")
	b.showsHealth("Read-only")
	b.shot("read-only")
}

// Nodes are grouped by region, and the lag of a region that is down grows on the open page.
func TestRegions(t *testing.T) {
	nodes := cluster(t, 3, func(all []*proc.Process) {
		for i, region := range []string{"eu", "eu", "us"} {
			all[i].Args = append(all[i].Args, "--region", region)
		}
	})
	node := nodes[0].URL()
	request(t, "PUT", node+"/v1/kv/carts/alice?w=each", "1")
	request(t, "POST", node+"/v1/cluster/ring", `{"promote":"eu"}`)
	b := open(t, node)
	showsRegion := func(pattern string) {
		t.Helper()
		b.until(`[...document.querySelectorAll('tr.region')].some((row) => /` + pattern + `/.test(row.textContent))`)
	}
	showsRegion(`^Region euprimary2 of 2 up$`)
	showsRegion(`^Region usread replica1 of 1 uplag \d`)
	b.shot("regions")
	b.visit("#/data/carts/alice")
	b.until(`/n3in us/.test(document.querySelector('.replicas')?.textContent)`)
	b.shot("regions-key")

	// A read replica forwards a write to the primary region. The page then shows that write, although
	// the bucket's reads are local.
	request(t, "PUT", node+"/v1/buckets/carts", `{"r":"local"}`)
	b.allowHost(nodes[2].URL())
	b.do(chromedp.Navigate(nodes[2].URL() + "/#/data/carts/alice"))
	b.press("Edit")
	b.fill("Value", "12345")
	b.press("Save")
	b.shows("Saved.")
	b.shows("12345")
	b.do(chromedp.Navigate(node))

	require.NoError(t, nodes[2].Kill())
	b.shows("region us is unreachable; local requests continue in eu")
	showsRegion(`unreachablelag [\d.]+ s`)
	b.shot("region-down")
}

// The initial page load is small, and requests nothing from other hosts. The test logs its latency.
func TestInitialPageLoad(t *testing.T) {
	nodes := cluster(t, 3, nil)
	b := open(t, nodes[0].URL())
	b.prepare(`new MutationObserver((_, me) => {
		if (!document.querySelector('.copies')) return
		me.disconnect()
		requestAnimationFrame(() => { window.pictured = performance.now() })
	}).observe(document, { childList: true, subtree: true })`)
	b.do(chromedp.Navigate(nodes[0].URL() + "/?again"))
	b.until("!!window.pictured")
	took := eval[float64](b, "pictured - performance.getEntriesByType('navigation')[0].responseStart")
	size := eval[float64](b, "performance.getEntriesByType('resource').concat(performance.getEntriesByType('navigation')).reduce((n, e) => n + e.transferSize, 0)")
	t.Logf("the first picture took %.0f ms and %.0f bytes", took, size)
	if size > 150_000 {
		t.Errorf("the first picture took %.0f bytes, want at most 150 kB", size)
	}
}

// A node is killed and restarted while clients write. A console that is opened later shows the
// outage, its duration and impact, and that it is resolved.
func TestAnIncident(t *testing.T) {
	nodes := cluster(t, 3, nil)
	load(t, nodes)
	b := open(t, nodes[0].URL())
	b.shows("Healthy:")
	b.shows("n1, n2 and n3 started")
	require.NoError(t, nodes[1].Kill())
	b.shows("Degraded: n2 is down")
	b.until(`/hints? pending for n2/.test(document.getElementById('page').innerText)`)
	b.until("!!document.querySelector('.copies.dead')")
	b.shows("n2 is down.")
	b.shows("n1, n2 and n3 started") // although only n2 knows its own start time
	b.shows("some of its events may be missing")
	b.shows("Gray: the node is down")
	b.shot("incident")
	time.Sleep(5 * time.Second) // long enough for the outage to be reported
	require.NoError(t, nodes[1].Start())
	b.shows("Healthy:")
	b.shows("n2 has caught up")
	later := open(t, nodes[2].URL()+"/#/events")
	later.shows("All problems are resolved.")
	later.until(`/n2 was down for \d+ s\./.test(document.getElementById('page').innerText)`)
	for _, text := range []string{
		"n2 is down.", "n2 is back after", "the previous shutdown was unclean",
		"Hinted handoff delivered",
	} {
		later.shows(text)
	}
	later.shot("incident-later")

	// A browser with a wrong clock sends the same requests and shows the same content.
	later.prepare("const right = Date.now; Date.now = () => right() - 600_000")
	later.do(chromedp.Navigate(nodes[2].URL() + "/?late"))
	later.until("performance.getEntriesByType('resource').filter(" +
		"(e) => /history\\?span=\\d+s/.test(e.name)).length > 2")
	later.shows("Healthy:")
	later.shows("node down")
	later.shows("incomplete: lacks nodes")
}

// The bucket list works with ten thousand buckets.
func TestManyBuckets(t *testing.T) {
	nodes := cluster(t, 1, nil)
	var writing sync.WaitGroup
	for part := range 20 {
		writing.Go(func() {
			for i := range 500 {
				url := fmt.Sprintf("%s/v1/kv/b%d-%d/k?dw=0", nodes[0].URL(), part, i)
				request(t, "PUT", url, "1")
			}
		})
	}
	writing.Wait()
	b := open(t, nodes[0].URL()+"/#/data")
	b.shows("more buckets. Filter by name")
	b.act("document.querySelector('input[type=search]')", "element.focus()")
	b.typeKeys("b19-499")
	b.press("b19-499")
	b.press("k")
	b.shows("Replicas")
}

// Adding a node manually shows the plan and asks for one confirmation. The change can be cancelled.
func TestRingChange(t *testing.T) {
	nodes := cluster(t, 3, nil)
	for i := range 40 {
		url := fmt.Sprintf("%s/v1/kv/b/k%d", nodes[0].URL(), i)
		request(t, "PUT", url, strings.Repeat("x", 1e5))
	}
	fresh, err := proc.NewNode(nodes[0], 4)
	require.NoError(t, err)
	fresh.Args = append(fresh.Args, "--auto-join=false")
	t.Cleanup(func() {
		assert.NoError(t, fresh.Kill())
	})
	require.NoError(t, fresh.Start())
	b := open(t, nodes[0].URL()+"/#/ring")
	b.press("Add")
	b.shows("n4 joins")
	b.shows("partition replicas")
	b.shot("plan")
	request(t, "PUT", nodes[0].URL()+"/v1/cluster/ring/limit", `{"bytes_per_s":50000}`)
	b.press("Start")
	b.answer("Start")
	b.shows("The ring is changing.")
	b.until(`/[1-9]\d* %/.test(document.getElementById('page').innerText)`)
	b.shot("changing")
	b.visit("#/")
	b.until("!!document.querySelector('.moves')")
	b.shot("changing-cluster")
	b.visit("#/ring")
	b.press("Cancel the change")
	b.answer("Cancel the change")
	b.shows("Plan a ring change")
	b.visit("#/events")
	b.shows("An anonymous user changed the ring")
	b.shows("An anonymous user cancelled the ring change")
}

// The command that the console shows adds a node to a cluster on this machine.
func TestAddANode(t *testing.T) {
	nodes := cluster(t, 1, nil)
	b := open(t, nodes[0].URL()+"/#/ring")
	b.shows("Add a node")
	line := eval[string](b, "document.querySelector('pre.code').textContent")
	cmd := exec.Command("sh", "-c", "exec "+line)
	cmd.Dir, cmd.Stderr = t.TempDir(), os.Stderr
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(binary))
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		assert.NoError(t, cmd.Process.Signal(os.Interrupt))
		assert.NoError(t, cmd.Wait())
	})
	b.visit("#/")
	b.shows("Healthy: 2 of 2 nodes up")
}

// A page that stays open keeps polling, and does not grow.
func TestLongOpenPageDoesNotGrow(t *testing.T) {
	nodes := cluster(t, 3, nil)
	load(t, nodes)
	b := open(t, nodes[0].URL())
	b.prepare(`const later = setTimeout, ask = fetch
		window.rounds = 0
		window.pauseAt = 50
		setTimeout = (f, t) => {
			if (rounds < pauseAt) return later(f, Math.min(t, 5))
			requestAnimationFrame(() => { window.resume = f }) // after the page has drawn the round
		}
		fetch = (url, ...more) => {
			if (url.includes('/v1/history')) window.rounds++
			return ask(url, ...more)
		}`)
	b.do(chromedp.Navigate(nodes[0].URL() + "/?fast"))

	// The page is measured while it pauses. A round between the garbage collection and the measurement
	// would add over 300 kB.
	size := func() (heap, elements float64) {
		t.Helper()
		b.until("!!window.resume")
		_, err := chromedp.Call(b.ctx, heapprofiler.CollectGarbage, cdproto.Empty{})
		require.NoError(t, err)
		used, err := chromedp.Call(b.ctx, runtime.GetHeapUsage, cdproto.Empty{})
		require.NoError(t, err)
		return used.UsedSize, eval[float64](b, "document.querySelectorAll('*').length")
	}
	heap, elements := size()
	eval[bool](b, "pauseAt += 300; resume(); delete window.resume")
	heapThen, elementsThen := size()
	t.Logf("300 rounds: %.0f → %.0f bytes, %.0f → %.0f elements", heap, heapThen, elements, elementsThen)
	assert.LessOrEqual(t, heapThen, heap+5e5, "heap bytes")
	assert.LessOrEqual(t, elementsThen, elements+50, "elements")
}

// openPlay runs "rondo dev" with these arguments, and opens the Play page at the address that it
// prints.
func openPlay(t *testing.T, args ...string) *tab {
	cmd := exec.Command(binary, append([]string{"dev", "--port", "0"}, args...)...)
	var out bytes.Buffer
	read, write := io.Pipe()
	cmd.Stdout, cmd.Stderr = io.MultiWriter(&out, write), os.Stderr
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		assert.NoError(t, cmd.Process.Signal(os.Interrupt))
		assert.NoError(t, cmd.Wait())
	})
	timeout := time.AfterFunc(*pageTimeout, func() { read.CloseWithError(errors.New("rondo dev has not printed the address of the console")) })
	defer timeout.Stop()
	address, text := "", make([]byte, 1<<16)
	for all := ""; address == ""; {
		n, err := read.Read(text)
		require.NoError(t, err)
		all += string(text[:n])
		if m := regexp.MustCompile(`Web console with fault injection: (\S+)\n`).FindStringSubmatch(all); m != nil {
			address = m[1]
		}
	}
	go func() { _, _ = io.Copy(io.Discard, read) }()
	return open(t, address+"/#/play", "status of 502", "status of 503", "status of 504")
}

// With regions, the link can be cut. Then quorum fails, and local succeeds but misses the writes of
// the other region.
func TestPlayWithRegions(t *testing.T) {
	b := openPlay(t, "--regions", "eu,us", "--nodes", "2")
	last := func(mood string) {
		t.Helper()
		b.until("!!document.querySelector('.lanes .result." + mood + ":last-child')")
	}
	b.shows("80 ms round trip")
	b.shows("Every read sees the last write")
	last("good")
	b.press("Cut the link")
	b.shows("the regions cannot reach each other")
	last("bad")
	eval[any](b, `for (const i of [0, 2]) {
		const select = document.querySelectorAll('.levels select')[i]
		select.value = 'local'
		select.dispatchEvent(new Event('input'))
	}`)
	b.shows("A read may miss the last write of another region")
	last("good")
	last("warn")
	b.shot("play-regions")
	if wrong := eval[string](b, check); wrong != "" {
		t.Errorf("page check: got %s, want no faults", wrong)
	}
	b.press("Restore the link")
	b.shows("80 ms round trip")
}

// The Play page injects faults into nodes, and shows their effects.
func TestPlay(t *testing.T) {
	b := openPlay(t)
	b.shows("Every read sees the last write")
	b.until("document.querySelectorAll('.cell.has').length > 10")
	b.press("Freeze")
	b.shows("frozen")
	b.until("document.querySelectorAll('.cell.silent').length > 3")
	b.shot("play")
	if wrong := eval[string](b, check); wrong != "" {
		t.Errorf("page check: got %s, want no faults", wrong)
	}
	b.press("Restore")
	if *docs { // let the freeze scroll out of the picture
		b.until("!document.querySelector('.lanes .silent')")
	}
	b.press("Kill")
	b.shows("killed")
	if *docs {
		b.until("document.querySelector('header .health').innerText !== 'Healthy'")
		b.until("document.querySelectorAll('.lanes .silent').length > 8")
		b.docShot("console.png", 612)
	}
	b.press("Restore")
	b.until("![...document.querySelectorAll('.lanes li')].some((l) => l.className === 'killed' || l.className === 'frozen')")
	b.until("!document.querySelector('.lanes .result.bad:last-child')")
}
