//go:build system

package faults

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// plainClient sends requests over one keep-alive connection. Unlike http.Transport, it never retries.
// It is not safe for concurrent use.
type plainClient struct {
	proxy   *proxy
	timeout time.Duration
	conn    net.Conn // nil if the next request has to connect
}

func (p *proxy) newPlainClient(timeout time.Duration) *plainClient {
	c := &plainClient{proxy: p, timeout: timeout}
	p.t.Cleanup(c.disconnect)
	return c
}

func (c *plainClient) disconnect() {
	if c.conn != nil {
		_ = c.conn.Close() // it may be broken already
		c.conn = nil
	}
}

// do returns the body of the response. A status other than 200 is an error.
func (c *plainClient) do(method, target, body string) ([]byte, error) {
	request, err := http.NewRequest(method, c.proxy.url()+target, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.SetBasicAuth(auth.AdminName, c.proxy.secret.AdminPassword())
	if target == "/" {
		request.Header.Set("Accept", "text/html") // for the console
	}
	response, err := c.send(request)
	if err != nil {
		c.disconnect()
		return nil, fmt.Errorf("%s: %w", method, err)
	}
	defer response.Body.Close()

	received, err := io.ReadAll(response.Body)
	if err != nil || response.Close {
		c.disconnect()
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s: %s", method, response.Status, received)
	}
	return received, err
}

func (c *plainClient) send(request *http.Request) (*http.Response, error) {
	if c.conn == nil {
		conn, err := tls.DialWithDialer(&net.Dialer{Timeout: c.timeout}, "tcp", c.proxy.Address, c.proxy.tlsConfig())
		if err != nil {
			return nil, err
		}
		c.conn = conn
	}
	if err := c.conn.SetDeadline(time.Now().Add(c.timeout)); err != nil {
		return nil, err
	}
	if err := request.Write(c.conn); err != nil {
		return nil, err
	}
	return http.ReadResponse(bufio.NewReader(c.conn), request)
}

// awaitNode reconnects until a request reaches a certain node.
func (c *plainClient) awaitNode(node *proc.Process) {
	c.proxy.t.Helper()
	c.proxy.until(func(context.Context) error {
		c.disconnect()
		body, err := c.do(http.MethodGet, "/v1/node", "")
		if err != nil {
			return err
		}
		var status api.Node
		if err := json.Unmarshal(body, &status); err != nil {
			return err
		}
		if status.Name != node.Name {
			return fmt.Errorf("got a response from %s, want one from %s", status.Name, node.Name)
		}
		return nil
	})
}

// application writes and reads new keys through a proxy. With the Go client, it also watches these
// keys, and holds a lock.
type application struct {
	name   string
	proxy  *proxy
	prefix string // of its keys
	stop   func() // ends its reads and writes

	client *client.Client // nil if it uses a plainClient
	lock   *client.Lock

	mu      sync.Mutex
	results []requestResult
	written []string        // the keys whose writes were acknowledged
	watched map[string]bool // the keys that its watch has delivered
}

type requestResult struct {
	began time.Time
	ended time.Time
	err   error
}

func newApplication(p *proxy, kind string) *application {
	return &application{
		name:    fmt.Sprintf("%s behind %s", kind, p.config),
		proxy:   p,
		prefix:  rand.Text(),
		watched: map[string]bool{},
	}
}

func startPlainApplication(p *proxy, timeout time.Duration) *application {
	a := newApplication(p, "plain client")
	c := p.newPlainClient(timeout)
	a.start(func(key string) error {
		_, err := c.do(http.MethodPut, proxiedPath+key, "1")
		return err
	}, func(key string) error {
		_, err := c.do(http.MethodGet, proxiedPath+key, "")
		return err
	})
	return a
}

func startGoApplication(p *proxy, kind string, config client.Config) *application {
	a := newApplication(p, kind)
	a.client = p.newClient(config)
	a.start(func(key string) error {
		_, err := a.client.Put(p.t.Context(), proxiedBucket, key, []byte("1"))
		return err
	}, func(key string) error {
		_, err := a.client.Get(p.t.Context(), proxiedBucket, key)
		return err
	})
	return a
}

func (a *application) start(write, read func(key string) error) {
	a.stop = goUntilStopped(a.proxy.t, func(ctx context.Context) {
		// With regular pauses, round robin could send a client to the same node every time.
		for i := 0; wait(ctx, mathrand.N(300*time.Millisecond)); i++ {
			key := fmt.Sprint(a.prefix, "-", i)
			if !a.record(write, key) {
				continue
			}
			a.mu.Lock()
			a.written = append(a.written, key)
			a.mu.Unlock()
			a.record(read, key)
		}
	})
}

// record sends a request, and reports whether it succeeded.
func (a *application) record(request func(key string) error, key string) bool {
	began := time.Now()
	err := request(key)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.results = append(a.results, requestResult{began: began, ended: time.Now(), err: err})
	return err == nil
}

// resultsSince returns the results of the requests that began after a time.
func (a *application) resultsSince(since time.Time) []requestResult {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(a.results), func(r requestResult) bool { return r.began.Before(since) })
}

// startWatch returns when a new watch has delivered a key, or ctx has ended.
func (a *application) startWatch(ctx context.Context) (stop func()) {
	started, markStarted := context.WithCancel(ctx)
	defer markStarted()
	stop = goUntilStopped(a.proxy.t, func(ctx context.Context) {
		for object, err := range a.client.Watch(ctx, proxiedBucket, a.prefix) {
			if err != nil {
				a.proxy.t.Logf("%s: the watch reconnects after: %v", a.name, err)
				continue
			}
			a.mu.Lock()
			a.watched[string(object.Key)] = true
			a.mu.Unlock()
			markStarted()
		}
	})
	<-started.Done()
	return stop
}

// awaitSteady waits until the latest requests have all begun after a time, and have all succeeded.
// They are enough for the Go client to open a pipeline.
func (a *application) awaitSteady(since time.Time) {
	a.proxy.t.Helper()
	const count = 20
	a.proxy.until(func(context.Context) error {
		results := a.resultsSince(since)
		for _, r := range results[max(0, len(results)-count):] {
			if r.err != nil {
				return fmt.Errorf("%s: %w", a.name, r.err)
			}
		}
		if len(results) < count {
			return fmt.Errorf("%s: got %d responses, want %d", a.name, len(results), count)
		}
		return nil
	})
}

// checkNoFailures checks that all requests that began after a time have succeeded.
func (a *application) checkNoFailures(since time.Time) {
	a.proxy.t.Helper()
	for _, r := range a.resultsSince(since) {
		if r.err != nil {
			a.proxy.t.Errorf("%s: a request failed %v into the period that must have no failures: %v", a.name, r.began.Sub(since), r.err)
			return
		}
	}
}

// logFailures logs how many requests have failed, and when the last one did relative to an event.
func (a *application) logFailures(event string, at time.Time) {
	a.proxy.t.Helper()
	all := a.resultsSince(time.Time{})
	failed := slices.DeleteFunc(slices.Clone(all), func(r requestResult) bool { return r.err == nil })
	summary := fmt.Sprintf("%s: %d of %d requests failed", a.name, len(failed), len(all))
	if len(failed) > 0 {
		summary += fmt.Sprintf(", the last at %+.1f s from %s", failed[len(failed)-1].ended.Sub(at).Seconds(), event)
	}
	a.proxy.t.Log(summary)
}

// finish stops the application, and checks that it has kept its lock and has missed no change.
func (a *application) finish() {
	a.proxy.t.Helper()
	a.stop()
	if a.client == nil {
		return
	}
	assert.NoError(a.proxy.t, a.lock.Unlock(), a.name)
	a.proxy.until(func(context.Context) error {
		a.mu.Lock()
		defer a.mu.Unlock()
		for _, key := range a.written {
			if !a.watched[key] {
				return fmt.Errorf("%s: the watch has not delivered %s", a.name, key)
			}
		}
		return nil
	})
}
