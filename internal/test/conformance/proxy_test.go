//go:build system && linux

package conformance

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// proxy has an address for each node, and injects faults. They are chosen by the order of the requests
// on all addresses together, so they depend neither on time nor on the node at which a client starts.
type proxy struct {
	reads, writes script
	urls          []string

	s         *scenario
	servers   []*httptest.Server
	transport *http.Transport
	gate      sync.RWMutex // see hold
}

// fault handles a request in place of the proxy.
type fault func(*exchange)

// script decides what happens to requests, and records them. It is safe for concurrent use.
type script struct {
	mu    sync.Mutex
	queue []fault
	rest  fault // for the requests after those; nil = pass
	seen  []*exchange
}

// next sets the faults of the next requests, one for each.
func (s *script) next(faults ...fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = faults
}

// always sets the fault of all requests for which next has set none.
func (s *script) always(f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rest = f
}

// requests returns all requests so far.
func (s *script) requests() []*exchange {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.seen)
}

func (s *script) take(x *exchange) fault {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = append(s.seen, x)
	if len(s.queue) > 0 {
		first := s.queue[0]
		s.queue = s.queue[1:]
		return first
	}
	if s.rest != nil {
		return s.rest
	}
	return pass
}

// startProxy runs a proxy until the scenario ends.
func (s *scenario) startProxy() *proxy {
	p := &proxy{s: s, transport: &http.Transport{TLSClientConfig: s.tlsConfig(), MaxIdleConnsPerHost: 8}}
	s.Cleanup(p.transport.CloseIdleConnections)
	for _, node := range s.nodes {
		server := httptest.NewUnstartedServer(p.handler(node))
		server.Config.BaseContext = func(net.Listener) context.Context { return s.Context() }
		server.Start()
		s.Cleanup(server.Close)
		p.servers = append(p.servers, server)
		p.urls = append(p.urls, server.URL)
	}
	return p
}

// openProxied connects the client to all nodes through a new proxy.
func (s *scenario) openProxied() *proxy {
	p := s.startProxy()
	s.open(p.urls...)
	return p
}

// writeOperation matches a batch or a transaction that writes.
var writeOperation = regexp.MustCompile(`"(put|patch|delete)"`)

func (p *proxy) handler(node *proc.Process) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/pipeline" {
			http.NotFound(w, r) // a pipeline would hide its requests
			return
		}
		if r.URL.Path == "/livez" {
			return // a probe must not take the fault of a request
		}
		body, err := io.ReadAll(r.Body)
		abortOn(err)
		x := &exchange{proxy: p, node: node, w: w, request: r, body: body, arrived: time.Now()}
		requests := &p.writes
		if r.Method == http.MethodGet || r.Method == http.MethodPost && !writeOperation.Match(body) {
			requests = &p.reads
		}
		p.gate.RLock()
		handle := requests.take(x)
		p.gate.RUnlock()
		handle(x)
	}
}

// hold makes new requests wait while f runs.
func (p *proxy) hold(f func()) {
	p.gate.Lock()
	defer p.gate.Unlock()
	f()
}

// exchange is one request to the proxy.
type exchange struct {
	proxy   *proxy
	node    *proc.Process
	w       http.ResponseWriter
	request *http.Request
	body    []byte
	arrived time.Time
}

// abortOn closes the client's connection, and ends the handler, if there is an error.
func abortOn(err error) {
	if err != nil {
		panic(http.ErrAbortHandler)
	}
}

// forward sends the request to the node. The response is closed when the handler ends.
func (x *exchange) forward() *http.Response {
	in := x.request
	out, err := http.NewRequestWithContext(in.Context(), in.Method, x.node.URL()+in.URL.RequestURI(), bytes.NewReader(x.body))
	abortOn(err)
	out.Header = in.Header.Clone()
	out.SetBasicAuth(x.proxy.s.user.Name, x.proxy.s.user.Password) // the shops have no credentials
	response, err := x.proxy.transport.RoundTrip(out)
	abortOn(err)
	context.AfterFunc(in.Context(), func() { _ = response.Body.Close() })
	return response
}

// relay sends a response to the client without buffering it.
func (x *exchange) relay(response *http.Response) {
	maps.Copy(x.w.Header(), response.Header)
	x.w.WriteHeader(response.StatusCode)
	_, err := io.Copy(x, response.Body)
	abortOn(err)
}

// Write sends a part of the response at once.
func (x *exchange) Write(b []byte) (int, error) {
	n, err := x.w.Write(b)
	return n, errors.Join(err, http.NewResponseController(x.w).Flush())
}

func pass(x *exchange) { x.relay(x.forward()) }

// disconnect closes the connection without forwarding the request.
func disconnect(*exchange) { panic(http.ErrAbortHandler) }

// stall is silent until the client gives up.
func stall(x *exchange) {
	<-x.request.Context().Done()
	disconnect(x)
}

// applied lets the node execute the request, and replaces its response with a fault.
func applied(f fault) fault {
	return func(x *exchange) {
		x.forward()
		f(x)
	}
}

// truncate delivers only the beginning of the node's response.
func truncate(x *exchange) {
	response := x.forward()
	x.relay(&http.Response{
		StatusCode: response.StatusCode,
		Header:     response.Header,
		Body:       io.NopCloser(io.LimitReader(response.Body, 10)),
	})
	disconnect(x)
}

// errorPage responds like a proxy that knows nothing about Rondo.
func errorPage(status int) fault {
	return func(x *exchange) {
		x.w.Header().Set("Content-Type", "text/html")
		x.w.WriteHeader(status)
		fmt.Fprintf(x.w, "<h1>%s</h1>", http.StatusText(status))
	}
}

// problem responds like a node that has failed.
func problem(status int, code api.Code, outcome api.Outcome) fault {
	return func(x *exchange) {
		x.w.Header().Set("Content-Type", "application/problem+json")
		x.w.WriteHeader(status)
		abortOn(json.NewEncoder(x.w).Encode(api.Problem{Status: status, Code: code, Outcome: outcome, Detail: "injected"}))
	}
}

var (
	unavailable = problem(http.StatusServiceUnavailable, api.CodeQuorumUnavailable, api.NotApplied)
	forbidden   = problem(http.StatusForbidden, "permission_denied", api.NotApplied)
)

// withHeader adds a header to the response of a fault.
func withHeader(name, value string, f fault) fault {
	return func(x *exchange) {
		x.w.Header().Set(name, value)
		f(x)
	}
}

// after passes requests once event has run. It runs only for the first of them.
func after(event func()) fault {
	once := sync.OnceFunc(event)
	return func(x *exchange) {
		once()
		pass(x)
	}
}

// uuidV7 matches a UUID, and captures the two parts of its time and the rest.
var uuidV7 = regexp.MustCompile(`(\w{8})-(\w{4})(-7\w{3}-\w{4}-\w{12})`)

// skew shifts all times in requests and responses, as if the client's clock were ahead.
func skew(ahead time.Duration) fault {
	return func(x *exchange) {
		query := x.request.URL.Query()
		if deadline, err := time.Parse(time.RFC3339, query.Get("deadline")); err == nil {
			query.Set("deadline", deadline.Add(ahead).Format(time.RFC3339Nano))
			x.request.URL.RawQuery = query.Encode()
		}
		key := x.request.Header.Get("Idempotency-Key")
		if parts := uuidV7.FindStringSubmatch(key); parts != nil {
			millis, err := strconv.ParseInt(parts[1]+parts[2], 16, 64)
			abortOn(err)
			millis += ahead.Milliseconds()
			shifted := fmt.Sprintf("%08x-%04x%s", millis>>16, millis&0xffff, parts[3])
			x.request.Header.Set("Idempotency-Key", strings.Replace(key, parts[0], shifted, 1))
		}
		response := x.forward()
		response.Header.Set("Date", time.Now().Add(-ahead).UTC().Format(http.TimeFormat))
		x.relay(response)
	}
}
