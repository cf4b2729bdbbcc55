package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/wan"
	"github.com/rondodb/rondo/httpapi"
	"github.com/rondodb/rondo/httpapi/web"
)

// playground serves the web console with the page "Play", where the user can freeze and kill nodes,
// and cut the link between regions. Because any node may be down, it listens on its own port and
// proxies API requests to a live node.
type playground struct {
	nodes       []*proc.Process
	link        *wan.Link // nil if there is a single region
	url         string    // of the playground itself
	crossOrigin http.CrossOriginProtection

	mu     sync.Mutex      // guards killed
	killed map[string]bool // names of the nodes that were killed through the playground
}

// startPlayground serves the playground until ctx ends. It listens on the given port of host, or on
// a free one if that is in use.
func startPlayground(ctx context.Context, nodes []*proc.Process, link *wan.Link, host string, port int) (*playground, error) {
	var config net.ListenConfig
	listener, err := config.Listen(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
	if err != nil {
		listener, err = config.Listen(ctx, "tcp", net.JoinHostPort(host, "0"))
	}
	if err != nil {
		return nil, fmt.Errorf("serve the console: %w", err)
	}

	p := &playground{
		nodes:  nodes,
		link:   link,
		url:    fmt.Sprintf("http://localhost:%d", listener.Addr().(*net.TCPAddr).Port),
		killed: map[string]bool{},
	}
	server := &http.Server{Handler: p.rejectCrossOrigin(p.routes()), ReadHeaderTimeout: 5 * time.Second}
	go func() {
		_ = server.Serve(listener) // returns when the server is closed
	}()
	context.AfterFunc(ctx, func() { _ = server.Close() })
	return p, nil
}

// routes returns the handler for the console page, the control API under /play/, and the proxy.
func (p *playground) routes() http.Handler {
	control := http.NewServeMux()
	control.HandleFunc("GET /play/nodes", p.handleListNodes)
	control.HandleFunc("POST /play/nodes/{name}/{action}", p.handleNodeAction)
	control.HandleFunc("GET /play/link", p.handleLinkStatus)
	control.HandleFunc("POST /play/link/{action}", p.handleLinkAction)

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/" && strings.Contains(r.Header.Get("Accept"), "text/html"):
			web.Serve(w, r, web.Play)
		case strings.HasPrefix(r.URL.Path, "/play/"):
			control.ServeHTTP(w, r)
		default: // not through a ServeMux, which would clean keys that look like paths
			p.proxy(w, r)
		}
	})
}

// rejectCrossOrigin protects against CSRF and DNS rebinding. The playground has no authentication,
// so any web page could otherwise kill nodes.
func (p *playground) rejectCrossOrigin(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := (&url.URL{Host: r.Host}).Hostname()
		if !httpapi.AcceptsHostName(host, nil) || p.isFromOtherOrigin(r) {
			http.Error(w, "only requests from "+p.url+" are allowed", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// isFromOtherOrigin reports whether a page of another origin has sent a write, or a request whose response
// it could read.
func (p *playground) isFromOtherOrigin(r *http.Request) bool {
	checked := *r
	if r.Header.Get("Origin") != "" {
		// http.CrossOriginProtection allows reads and preflights, to which a node may add CORS headers.
		checked.Method = http.MethodPost
	}
	return p.crossOrigin.Check(&checked) != nil
}

// nodeState returns "up", "frozen" or "killed".
func (p *playground) nodeState(n *proc.Process) string {
	switch {
	case n.Paused():
		return "frozen"
	case n.Running():
		return "up"
	}
	return "killed"
}

// handleListNodes responds with the state of each node.
func (p *playground) handleListNodes(w http.ResponseWriter, _ *http.Request) {
	type node struct {
		Name   string `json:"name"`
		Region string `json:"region,omitempty"`
		State  string `json:"state"` // up, frozen or killed
	}
	all := []node{}
	for _, n := range p.nodes {
		all = append(all, node{n.Name, n.Region, p.nodeState(n)})
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(all) // the browser may have disconnected
}

// handleNodeAction applies the action in the URL to a node, and responds like handleListNodes.
func (p *playground) handleNodeAction(w http.ResponseWriter, r *http.Request) {
	i := slices.IndexFunc(p.nodes, func(n *proc.Process) bool { return n.Name == r.PathValue("name") })
	if i < 0 {
		http.Error(w, "there is no such node", http.StatusBadRequest)
		return
	}
	node := p.nodes[i]

	var err error
	switch r.PathValue("action") {
	case "freeze":
		err = node.Pause()
	case "kill":
		p.setKilled(node, true) // first, or watchForCrashes could take it for a crash
		err = node.Kill()
	case "restore":
		err = p.resumeOrRestartNode(node)
	default:
		err = errors.New("use freeze, kill or restore")
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	p.handleListNodes(w, r)
}

// resumeOrRestartNode resumes a frozen node, or restarts a killed one.
func (p *playground) resumeOrRestartNode(node *proc.Process) error {
	if err := node.Resume(); err != nil {
		return err
	}
	if node.Running() {
		return nil
	}
	if err := node.Start(); err != nil {
		return err
	}
	p.setKilled(node, false)
	return nil
}

// handleLinkStatus responds with the state of the link between regions, or null if there is a single
// region.
func (p *playground) handleLinkStatus(w http.ResponseWriter, _ *http.Request) {
	type link struct {
		Cut       bool    `json:"cut"`
		RoundTrip float64 `json:"round_trip_ms"`
	}
	var state *link
	if p.link != nil {
		state = &link{Cut: p.link.IsCut(), RoundTrip: float64(p.link.RoundTrip()) / float64(time.Millisecond)}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(state) // the browser may have disconnected
}

// handleLinkAction cuts or restores the link between regions.
func (p *playground) handleLinkAction(w http.ResponseWriter, r *http.Request) {
	if p.link == nil {
		http.Error(w, "there is only one region: start rondo dev with --regions eu,us", http.StatusBadRequest)
		return
	}
	switch r.PathValue("action") {
	case "cut":
		p.link.Cut()
	case "restore":
		p.link.Restore()
	default:
		http.Error(w, "use cut or restore", http.StatusBadRequest)
		return
	}
	p.handleLinkStatus(w, r)
}

func (p *playground) setKilled(n *proc.Process, killed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.killed[n.Name] = killed
}

// wasKilled reports whether a node was killed through the playground, as opposed to having crashed.
func (p *playground) wasKilled(n *proc.Process) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.killed[n.Name]
}

// proxy forwards a request to the first live node or, if its path starts with /at/NAME/, to that
// node.
func (p *playground) proxy(w http.ResponseWriter, r *http.Request) {
	name := ""
	if rest, ok := strings.CutPrefix(r.URL.Path, "/at/"); ok {
		name, _, _ = strings.Cut(rest, "/")
	}
	i := slices.IndexFunc(p.nodes, func(n *proc.Process) bool {
		if name == "" {
			return p.nodeState(n) == "up"
		}
		return n.Name == name
	})
	if i < 0 {
		http.Error(w, "no node is up", http.StatusServiceUnavailable)
		return
	}
	target, err := url.Parse(p.nodes[i].URL())
	if err != nil {
		panic(err) // package proc builds only valid URLs
	}

	proxy := httputil.ReverseProxy{
		Rewrite: func(request *httputil.ProxyRequest) {
			request.SetURL(target)
			request.SetXForwarded()            // so that nodes with --trusted-proxies can identify remote clients
			request.Out.Host = request.In.Host // the node compares it with the browser's Origin
			if name == "" {
				return
			}
			prefix := "/at/" + name
			request.Out.URL.Path = strings.TrimPrefix(request.Out.URL.Path, prefix)
			request.Out.URL.RawPath = strings.TrimPrefix(request.Out.URL.RawPath, prefix)
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) {
			w.WriteHeader(http.StatusBadGateway) // no need to log it: the page shows that the node is down
		},
	}
	proxy.ServeHTTP(w, r)
}
