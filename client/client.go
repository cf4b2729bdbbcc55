// Package client is the Go client for Rondo.
//
//	rondo, err := client.New(client.Config{Nodes: []string{"n1:7070", "n2:7070", "n3:7070"}})
//	…
//	_, err = rondo.Put(ctx, "carts", "alice", []byte(`["tea"]`))
//	cart, err := rondo.Get(ctx, "carts", "alice")
//
// A key can have several versions (siblings), because Rondo keeps all concurrent writes. Get
// returns all of them, and [Client.Update] merges them in a read-modify-write. A key that does not
// exist has no versions, which is not an error.
//
// Keys and values are arbitrary bytes, and are returned unchanged.
//
// Any node can coordinate any request, and all calls fail over as described at [Client.Do]. The
// client never retries a write that could then be applied twice. It returns an [Error] with the
// outcome api.Unknown instead, and the caller decides what to do.
//
// Small transactions and requests for one key are pipelined automatically: they share one connection
// to each node, but not their deadlines or their errors. See Config.DisablePipelining.
//
// Linearizable buckets also support conditional writes (Options.IfAbsent, Options.IfMatch),
// idempotent retries (Options.Once), locks ([Client.Lock]), and transactions ([Client.Transact],
// [Client.Commit]).
package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// DefaultNode is used if Config.Nodes is empty.
const DefaultNode = "http://127.0.0.1" + defaultPort

// DefaultMaxInFlight is used if Config.MaxInFlight is 0.
const DefaultMaxInFlight = 64

const (
	defaultPort = ":7070"
	dialTimeout = 3 * time.Second // for one attempt to connect
)

// keepAlive enables fast TCP keep-alive probes, so that a watch notices a node that has lost power.
var keepAlive = net.KeepAliveConfig{
	Enable:   true,
	Idle:     2 * time.Second,
	Interval: 2 * time.Second,
	Count:    3,
}

// Config describes how to reach a cluster. The zero value means one node at DefaultNode.
type Config struct {
	// Nodes lists base URLs in the form "https://host:port", "host:port" or "host". An element can
	// have several, separated by commas. The default port is 7070. The default scheme is HTTPS if TLS
	// is set, and HTTP otherwise.
	Nodes []string
	// Region, if set, makes the client prefer the nodes in that region. It uses other nodes only if
	// none of those is ready or can serve the request. The level "local" then refers to the region
	// of the responding node, so a read may miss writes made in the preferred region.
	Region string
	// Timeout limits each call, with all its retries and its wait for MaxInFlight. Nodes get it as their
	// own limit, and the client waits 2 s longer for their answer. The context can end a call earlier.
	// With 0, the limit is the context's deadline, or else 15 s, which do not run while the call is in a
	// queue that moves.
	Timeout time.Duration
	// MaxInFlight limits the concurrent requests; 0 means DefaultMaxInFlight. Further calls wait. Watches
	// do not count, and the renewals and long polls of locks each have a limit of the same size.
	// Bodies above 160 KiB also share 10 MiB, or proportionally more if MaxInFlight exceeds the default.
	// Requests to a node that has been silent for 2 s stop counting, if the earlier ones were fast.
	MaxInFlight int
	UserAgent   string // "" = "rondo-client"
	// User and Password are the credentials; leave both empty for anonymous access. User is optional,
	// because a password identifies its user. They are never sent to a redirect target or to a proxy
	// from the environment.
	User     string
	Password string
	// TLS configures certificate verification; nil uses the system's CA certificates. To trust the
	// cluster's own CA, which "rondo ca" prints, set RootCAs. Every certificate of that CA is valid
	// for the ServerName "rondo", whatever the node's address. If TLS is set, New refuses http://
	// addresses of other machines, unless PlainHTTP is set too.
	TLS *tls.Config
	// PlainHTTP allows http:// addresses of other machines although Password or TLS is set. Use it
	// only if the network is protected otherwise, for example by a VPN. It is not needed for a proxy
	// on the same machine.
	PlainHTTP bool
	// Dial replaces the default TCP dialer if it is not nil.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Transport, unless nil, carries all requests in place of the client's own connections. It cannot be
	// combined with TLS or Dial, and disables pipelining. If it fails a write, the outcome
	// is unknown, unless it shows through net/http/httptrace that there was no connection.
	Transport http.RoundTripper
	// DisablePipelining sends every call as an ordinary HTTP request. Otherwise, once a node has
	// answered a few calls, small requests for one key share a single upgraded connection to it,
	// which costs much less CPU on both ends. If the node or a proxy does not allow that, the
	// client keeps sending ordinary requests.
	DisablePipelining bool
}

// Client sends requests to a cluster. It is safe for concurrent use. Close drops its connections.
type Client struct {
	nodes           []*url.URL
	names           []string      // nodes as strings
	timeout         time.Duration // Config.Timeout
	userAgent       string        // the User-Agent header
	authorization   string        // the Authorization header; "" if anonymous
	http            *http.Client
	transport       *http.Transport            // of http; nil with Config.Transport
	lastReconnect   *atomic.Pointer[time.Time] // see reconnect
	pipelines       []nodePipeline             // by node; nil if pipelining is disabled
	clocks          []nodeClock                // by node
	omitDeadlines   bool                       // see withoutDeadlines
	reportsOverload bool                       // see WithoutOverloadRetries
	about           []string                   // the value of the parameter "node", or nil; see About
	rotation        *nodeRotation
	locator         *regionLocator // nil if no region is preferred
	options         Options
	session         *session // nil outside a session
	senders         *senderPool
	mergeBuckets    *sync.Map // a set of names; see patchExisting
	streaks         *streaks
	limiters        *limiters
	call            *call      // nil if each request is a call of its own; see beginCall
	cleanups        *sync.Map  // has a channel for each Lock.abandon in progress, which is closed at its end
	probes          *sync.Map  // by node: a func() that ends a probeIfAbandoned in progress
	failovers       *sync.Pool // of *failover
}

// New validates the configuration and returns a client. It does not connect.
func New(config Config) (*Client, error) {
	if len(config.Nodes) == 0 {
		config.Nodes = []string{DefaultNode}
	}
	config.Nodes = strings.Split(strings.Join(config.Nodes, ","), ",")
	configuresConnections := config.TLS != nil || config.Dial != nil
	if config.Transport != nil && configuresConnections {
		return nil, errors.New("set either Transport, or TLS and Dial")
	}
	if config.MaxInFlight < 0 {
		return nil, fmt.Errorf("MaxInFlight is %d: use a positive number, or 0 for the default", config.MaxInFlight)
	}
	config.MaxInFlight = cmp.Or(config.MaxInFlight, DefaultMaxInFlight)
	config.UserAgent = cmp.Or(config.UserAgent, "rondo-client")
	if config.Timeout < 0 {
		return nil, fmt.Errorf("timeout %v: must not be negative", config.Timeout)
	}
	c := &Client{
		timeout:   min(config.Timeout, maxTimeLimit),
		userAgent: config.UserAgent,
		// Clients with the same configuration must not all load the same node.
		rotation:      newNodeRotation(len(config.Nodes), mathrand.IntN(len(config.Nodes))),
		clocks:        make([]nodeClock, len(config.Nodes)),
		senders:       &senderPool{client: rand.Text()},
		mergeBuckets:  &sync.Map{},
		streaks:       &streaks{},
		limiters:      newLimiters(config.MaxInFlight),
		cleanups:      &sync.Map{},
		probes:        &sync.Map{},
		failovers:     &sync.Pool{},
		lastReconnect: &atomic.Pointer[time.Time]{},
	}
	switch {
	case config.User != "" && config.Password == "":
		return nil, errors.New("the password is empty: for anonymous access, leave out the user too")
	case strings.Contains(config.User, ":"):
		return nil, fmt.Errorf("user %q: a user name must not contain a colon", config.User)
	case strings.ContainsAny(config.Password, "\r\n"):
		return nil, errors.New("the password contains a line break: if it comes from a file, trim it")
	case config.User != "":
		c.authorization = "Basic " + base64.StdEncoding.EncodeToString([]byte(config.User+":"+config.Password))
	case strings.ContainsFunc(config.Password, func(r rune) bool { return r < ' ' || r > '~' }):
		return nil, errors.New("the password is not printable ASCII: set User too")
	case config.Password != "":
		c.authorization = "Bearer " + config.Password
	}
	if config.Region != "" {
		c.locator = newRegionLocator(config.Region, len(config.Nodes))
	}
	scheme := "http"
	if config.TLS != nil {
		scheme = "https"
	}
	for _, n := range config.Nodes {
		u, err := parseNodeURL(n, scheme)
		if err != nil {
			return nil, err
		}
		isExposed := u.Scheme == "http" && !config.PlainHTTP && !isLoopback(u.Hostname())
		if isExposed && c.authorization != "" {
			return nil, fmt.Errorf("%s: the password would cross the network without encryption: use https://%s", u, u.Host)
		}
		if isExposed && config.TLS != nil {
			return nil, fmt.Errorf("%s: TLS is configured, but this address is not encrypted: use https://%s", u, u.Host)
		}
		c.nodes = append(c.nodes, u)
		c.names = append(c.names, u.String())
	}
	c.http = &http.Client{
		Transport: config.Transport,
		CheckRedirect: func(*http.Request, []*http.Request) error {
			return http.ErrUseLastResponse
		},
	}
	if config.Transport != nil {
		return c, nil
	}
	c.transport = newTransport(config)
	c.http.Transport = c.transport
	if !config.DisablePipelining {
		c.pipelines = make([]nodePipeline, len(c.nodes))
	}
	return c, nil
}

// newTransport returns a transport that uses no proxy from the environment.
func newTransport(config Config) *http.Transport {
	dial := config.Dial
	if dial == nil {
		dial = (&net.Dialer{KeepAliveConfig: keepAlive}).DialContext
	}
	return &http.Transport{
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			return dial(ctx, network, addr)
		},
		TLSClientConfig:     config.TLS.Clone(),
		TLSHandshakeTimeout: dialTimeout,
		MaxIdleConns:        2 * config.MaxInFlight, // however many nodes there are
		MaxIdleConnsPerHost: config.MaxInFlight,
		IdleConnTimeout:     90 * time.Second,
		DisableCompression:  true,
	}
}

// isLoopback reports whether host is this machine.
func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return strings.EqualFold(host, "localhost") || ip != nil && ip.IsLoopback()
}

// ParseNode parses a base URL in any form that Config.Nodes accepts. The default scheme is HTTP.
func ParseNode(s string) (*url.URL, error) { return parseNodeURL(s, "http") }

// parseNodeURL parses a base URL. scheme is the default scheme.
func parseNodeURL(s, scheme string) (*url.URL, error) {
	s = strings.TrimSpace(s)
	bare := !strings.Contains(s, "://")
	if bare {
		s = scheme + "://" + s
	}
	u, err := url.Parse(s)
	if err != nil {
		var e *url.Error
		if errors.As(err, &e) {
			err = e.Err // without the address, which may have a password
		}
		return nil, fmt.Errorf("parse node address: %w", err)
	}
	if u.User != nil {
		return nil, fmt.Errorf("node address of %s: leave out the user and the password", u.Host)
	}
	if bare && u.Host != "" && u.Port() == "" {
		u.Host = strings.TrimSuffix(u.Host, ":") + defaultPort
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	if !isHTTP || u.Host == "" || u.RawQuery != "" || u.Fragment != "" {
		return nil, fmt.Errorf("node address %q: use http://host:port", s)
	}
	u.Path = strings.TrimRight(u.Path, "/")
	u.RawPath = ""
	return u, nil
}

// Close closes idle connections, including those of clients derived from this one. It does not
// interrupt requests: a pipeline is closed when its calls have ended. If a failed call of Lock or TryLock
// may have created its key, or still may, Close first waits until the client has tried to delete that. This
// can take seconds if a node does not respond, but no longer than the lock's TTL plus 2 s.
func (c *Client) Close() {
	for done := range c.cleanups.Range {
		<-done.(chan struct{})
	}
	for _, stop := range c.probes.Range {
		stop.(func())()
	}
	c.closeConnections()
}

func (c *Client) closeConnections() {
	c.http.CloseIdleConnections()
	for i := range c.pipelines {
		c.pipelines[i].close()
	}
}

// With returns a client that makes its requests with these options, and shares the connections.
func (c *Client) With(o Options) *Client {
	other := *c
	other.options = o
	return &other
}

// WithDefaultTimeout returns a client that behaves as if Config.Timeout were timeout, unless that is set
// already. timeout must not be negative. The result shares its connections with c.
//
// It is internal to Rondo, and may change in any release.
func (c *Client) WithDefaultTimeout(timeout time.Duration) *Client {
	other := *c
	other.timeout = cmp.Or(c.timeout, min(timeout, maxTimeLimit))
	return &other
}

// WithoutOverloadRetries returns a client that reports api.CodeOverloaded after one round through the
// nodes, for callers that measure refusals or have their own way to wait. Calls that retry all temporary
// errors, such as Update and Commit, still do. The result shares its connections with c.
//
// It is internal to Rondo, and may change in any release.
func (c *Client) WithoutOverloadRetries() *Client {
	other := *c
	other.reportsOverload = true
	return &other
}

// Prefer returns a client that starts at node i (modulo their number) instead of a random one, and
// shares the connections. It fails over like any client, but independently of c, and without regard
// to Config.Region.
func (c *Client) Prefer(i int) *Client {
	other := *c
	count := len(c.nodes)
	other.rotation = newNodeRotation(count, (i%count+count)%count) // also for a negative i
	other.locator = nil
	return &other
}

// About returns a client for requests about one node, given by name or ID, such as admin.NodeStatus and
// admin.Repair. Whichever node receives such a request relays it to that one. Do not use it for
// keys. The result shares its connections with c.
func (c *Client) About(node string) *Client {
	other := *c
	other.about = []string{node}
	return &other
}
