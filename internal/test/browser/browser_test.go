// Package browser tests the web console and the TypeScript client in Debian's Chromium. It is a
// separate module, so that building Rondo does not need the browser driver.
//
//	go test .                   # with chromium in PATH
//	go test . -shots /tmp/shots # and keep screenshots of all pages
//	go test . -docs             # and replace those in the documentation
package browser

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/network"
	cdp "github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

var binary string // the program under test

var (
	shots = flag.String("shots", "", "directory in which to keep screenshots of all pages")
	docs  = flag.Bool("docs", false, "replace the screenshots in docs/")

	// The default is generous, because the machine may be busy.
	pageTimeout = flag.Duration("page-timeout", 3*time.Minute, "how long to wait for a page to change")
)

func TestMain(m *testing.M) {
	// The program is built in its own module, not in this one.
	if err := os.Chdir("../../.."); err != nil {
		panic(err)
	}
	os.Exit(proc.WithBinary(func(path string) int {
		binary = path
		return m.Run()
	}))
}

// cluster starts nodes that are killed when the test ends.
func cluster(t *testing.T, count int, prepare func(all []*proc.Process)) []*proc.Process {
	t.Helper()
	all, err := proc.Loopback(binary, t.TempDir(), "shop", count)
	require.NoError(t, err)
	if prepare != nil {
		prepare(all)
	}
	t.Cleanup(func() {
		assert.NoError(t, proc.KillAll(all))
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, proc.StartAll(ctx, all))
	return all
}

// tab is a browser tab. Any unexpected error in it fails the test.
type tab struct {
	t   *testing.T
	ctx context.Context

	mu      sync.Mutex
	expects []string // substrings of expected error messages
	hosts   []string // to which the page may send requests
}

// open starts a browser and opens an address. expects lists substrings of the browser console
// messages that the test expects.
func open(t *testing.T, address string, expects ...string) *tab {
	t.Helper()
	if _, err := exec.LookPath("chromium"); err != nil {
		effort.Missing(t, "there is no chromium; Debian has it as a package")
	}
	ctx, cancel := chromedp.NewExecAllocator(t.Context(),
		append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.IgnoreCertErrors)...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	b := &tab{t: t, ctx: ctx, expects: expects}
	b.allowHost(address)
	b.do(chromedp.EmulateViewport(1280, 900))
	messages := chromedp.Console(ctx)
	requests := chromedp.Events(ctx, network.RequestWillBeSent)
	dialogs := chromedp.Events(ctx, cdp.JavascriptDialogOpening)
	_, err := chromedp.Call(ctx, network.Enable, network.EnableParams{})
	require.NoError(t, err)
	var watching sync.WaitGroup
	watching.Go(func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			if !b.expected(m.Text) {
				t.Errorf("in the browser's console: %v (%s)", m, m.URL)
			}
		}
	})
	watching.Go(func() {
		for r, err := range requests {
			if err != nil {
				return
			}
			to, err := url.Parse(r.Request.URL)
			if !assert.NoError(t, err) {
				continue
			}
			if to.Scheme != "data" && to.Scheme != "blob" {
				assert.True(t, b.isAllowedHost(to.Host), "a request went to %s", r.Request.URL)
			}
		}
	})
	watching.Go(func() {
		for d, err := range dialogs {
			if err != nil {
				return
			}
			t.Errorf("something that was stored has run: %s", d.Message)
		}
	})
	t.Cleanup(func() {
		cancel()
		watching.Wait()
	})
	b.do(chromedp.Navigate(address))
	return b
}

// allowHost lets the page send requests to the host of an address.
func (b *tab) allowHost(address string) {
	b.t.Helper()
	parsed, err := url.Parse(address)
	require.NoError(b.t, err)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hosts = append(b.hosts, parsed.Host)
}

func (b *tab) isAllowedHost(host string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Contains(b.hosts, host)
}

func (b *tab) expected(message string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, part := range b.expects {
		if strings.Contains(message, part) {
			return true
		}
	}
	return false
}

func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	require.NoError(b.t, chromedp.Do(b.ctx, steps...))
}

// eval evaluates an expression in the page.
func eval[T any](b *tab, expression string) T {
	b.t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	require.NoError(b.t, err, expression)
	return v
}

// until waits for an expression, or the promise that it returns, to be true.
func (b *tab) until(expression string) {
	b.t.Helper()
	err := poll.Wait(*pageTimeout, 20*time.Millisecond, func() error {
		ok, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](expression, chromedp.EvalAwaitPromise))
		if err != nil {
			return err
		}
		return poll.Equal(true, ok)
	})
	if err != nil {
		b.shot("failed")
		b.t.Fatalf("waiting for %s: %v\nThe page says:\n%s", expression, err, eval[string](b, "document.body.innerText.slice(0, 3000)"))
	}
}

// shows waits until the page contains text.
func (b *tab) shows(text string) {
	b.t.Helper()
	b.until(fmt.Sprintf("document.getElementById('page').innerText.includes(%s)", js(text)))
}

// matches waits until the page's text matches a JavaScript regular expression.
func (b *tab) matches(pattern string) {
	b.t.Helper()
	b.until(fmt.Sprintf("new RegExp(%s).test(document.getElementById('page').innerText)", js(pattern)))
}

// showsHealth waits until the indicator in the header has this text.
func (b *tab) showsHealth(text string) {
	b.t.Helper()
	b.until("document.querySelector('header .health')?.innerText === " + js(text))
}

// prepare runs a script at the start of each page that is opened from now on.
func (b *tab) prepare(script string) {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, cdp.AddScriptToEvaluateOnNewDocument, cdp.AddScriptToEvaluateOnNewDocumentParams{Source: script})
	require.NoError(b.t, err)
}

// shot saves a screenshot if -shots is set.
func (b *tab) shot(name string) {
	b.t.Helper()
	dir := *shots
	if dir == "" {
		return
	}
	require.NoError(b.t, os.MkdirAll(dir, 0o755))
	picture, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name+".png"), picture, 0o644)
	}
	assert.NoError(b.t, err)
}

// look sets the color scheme and the viewport width.
func (b *tab) look(scheme string, width int64) {
	b.t.Helper()
	b.do(chromedp.EmulateViewport(width, 900))
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{
			{Name: "prefers-color-scheme", Value: scheme},
			{Name: "prefers-reduced-motion", Value: "reduce"},
		},
	})
	require.NoError(b.t, err)
}
