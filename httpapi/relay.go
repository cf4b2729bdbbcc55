package httpapi

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/go-chi/chi/v5"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/httpapi/quota"
	"github.com/rondodb/rondo/httpapi/relay"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum/request"
)

// nodeParam names the node that a request is about, by name or ID.
const nodeParam = "node"

// relayedHeaders lists the request headers that affect the routes about one node. Others may contain
// credentials.
var relayedHeaders = []string{"Accept", "Accept-Encoding", "Traceparent", "X-Forwarded-Prefix"}

// isAboutOneNode reports whether the route reads or changes the state of the node that serves it, and
// therefore accepts nodeParam.
func (r *route) isAboutOneNode() bool {
	switch r.pattern {
	case "/v1/node", "/v1/hints", "/v1/tombstones", "/v1/repair", "/livez", "/readyz", "/metrics", profilePattern:
		return true
	case "/v1/buckets": // only its former owners list a bucket that has neither keys nor settings
		return true
	}
	return false
}

// serveOnNode serves a request with nodeParam: on this node if it is the named one, and otherwise
// by relaying it.
func (x *serverCall) serveOnNode(name string) error {
	if x.route.permission == public || x.route.permission == anyUser {
		x.route.permission = observe // the response reveals which nodes exist
	}
	if err := x.authenticate(); err != nil {
		return err
	}
	if err := x.redeemTicket(); err != nil {
		return err
	}
	if err := x.Authorize(); err != nil {
		return err
	}
	if err := x.Query.ValueErr(); err != nil { // the route's handler checks the other parameters
		return err
	}

	target, err := findNode(x.server.config.Nodes(), name)
	if err != nil {
		return err
	}
	if string(target.ID) == x.server.config.NodeID {
		return x.route.handler.Serve(&x.Call)
	}
	return x.relayTo(target)
}

// findNode returns the node with a name or an ID. A replacement may have the name of a dead member, so
// a live node takes precedence.
func findNode(nodes []rpc.Node, name string) (rpc.Node, error) {
	if name == "" {
		return rpc.Node{}, problem.Invalid("node= is empty, perhaps because a variable is not set: give it a value, or omit the parameter")
	}
	var alive, down []rpc.Node
	for _, node := range nodes {
		switch {
		case string(node.ID) == name:
			return node, nil
		case node.Name == name && node.Alive:
			alive = append(alive, node)
		case node.Name == name:
			down = append(down, node)
		}
	}
	if len(alive) > 1 {
		return rpc.Node{}, problem.Invalid("%d nodes are named %s: use one of the IDs that GET /v1/cluster lists", len(alive), problem.QuoteInput(name))
	}
	matches := slices.Concat(alive, down)
	if len(matches) == 0 {
		return rpc.Node{}, problem.Reject(api.CodeNodeNotFound, "there is no node %s: GET /v1/cluster lists the names and IDs", problem.QuoteInput(name))
	}
	return matches[0], nil
}

// relayTo has another node serve the request, and passes on its response.
func (x *serverCall) relayTo(target rpc.Node) error {
	x.relayedTo = target.Name
	relayed, err := x.readRequestToRelay()
	if err != nil {
		return err
	}
	if !target.Alive {
		return problem.Reject(api.CodeNodeUnreachable, "node %s is down", target.Name)
	}

	ctx, cancel := x.StreamContext()
	defer cancel()
	started, err := relay.Send(ctx, x.server.config.RPC, target.ID, relayed, x.sendRelayedChunk)
	if err == nil {
		return nil
	}
	if x.Response.HasStarted() {
		panic(http.ErrAbortHandler) // the client must not mistake a part of the response for all of it
	}

	failure := &request.Error{
		Code:    api.CodeNodeUnreachable,
		Outcome: api.Unknown,
		Detail:  fmt.Sprintf("cannot relay the request to node %s: %v", target.Name, err),
	}
	if !started && message.NotApplied(err) {
		failure.Outcome = api.NotApplied
	}
	return call.StreamError(ctx, failure)
}

// readRequestToRelay reads the body, and returns the request in the form that its target receives.
func (x *serverCall) readRequestToRelay() (relay.Request, error) {
	if x.route.pattern == profilePattern && x.User == x.server.anonymous {
		return relay.Request{}, x.UnauthenticatedError("the profiles of another node require admin credentials")
	}
	if err := x.CheckBeforeServing(); err != nil {
		return relay.Request{}, err
	}
	if x.IsWrite() {
		if err := x.ReadBody(call.MaxDocument); err != nil {
			return relay.Request{}, err
		}
	}

	header := http.Header{"X-Request-Id": {x.RequestID()}}
	for _, name := range relayedHeaders {
		if values, present := x.Request.Header[name]; present {
			header[name] = values
		}
	}
	client, _ := x.ClientAddress()
	return relay.Request{
		Method:   x.Request.Method,
		URI:      x.Request.URL.RequestURI(),
		Header:   header,
		Body:     x.Body,
		UserName: x.User.Name,
		Grants:   x.User.Grants,
		Client:   client,
	}, nil
}

// sendRelayedChunk sends a part of the target's response to the client.
func (x *serverCall) sendRelayedChunk(chunk relay.Chunk) error {
	out := &x.Response
	out.ExtendWriteDeadline()
	if chunk.Status != 0 {
		delete(chunk.Header, "Connection") // a target that is draining has no say in this connection
		maps.Copy(out.Header(), chunk.Header)
		out.Status = chunk.Status
	}
	if out.Status == 0 {
		return nil
	}
	out.SendChunk(chunk.Body)
	if chunk.Last {
		x.LogDetails.Code = chunk.Code
		return nil
	}
	return out.FlushNetwork()
}

// serveRelayed implements relay.Handler. The request is authorized and audited like a direct one.
func (s *Server) serveRelayed(ctx context.Context, w http.ResponseWriter, relayed *relay.Request) (code api.Code, err error) {
	r, err := http.NewRequestWithContext(ctx, relayed.Method, relayed.URI, bytes.NewReader(relayed.Body))
	if err != nil {
		return "", err
	}
	maps.Copy(r.Header, relayed.Header)
	r.RemoteAddr = relayed.Client
	route, found := s.relayedRoute(r)
	if !found {
		return "", fmt.Errorf("%s %s cannot be relayed", r.Method, r.URL.Path)
	}

	defer func() {
		if recover() != nil { // from finish, which has logged the cause
			err = http.ErrAbortHandler
		}
	}()
	x := s.callPool.Get().(*serverCall)
	x.begin(s, w, r, route)
	defer x.finish()

	code = api.CodeInternal // remains if finish recovers from a panic
	x.err = x.serveRelayedAs(relayed.User())
	if x.err != nil {
		x.SendError(x.err)
	}
	return x.LogDetails.Code, nil
}

// relayedRoute returns the route of a request, if it is about one node.
func (s *Server) relayedRoute(r *http.Request) (route, bool) {
	pattern := s.router.Find(chi.NewRouteContext(), r.Method, call.RawPath(r.URL))
	route, found := s.nodeRoutes[r.Method+" "+pattern]
	return route, found
}

// serveRelayedAs is serve for a user whom another node has authenticated. Anonymous clients get the
// permissions that this node gives them.
func (x *serverCall) serveRelayedAs(user *auth.User) error {
	x.ParseQuery()
	x.Query.Lookup(nodeParam) // accepts the parameter, which names this node
	if user.Name == "" {
		user = x.server.anonymous
	}
	if user.Name == "" && x.route.permission != public {
		if err := x.authenticateAnonymous(); err != nil {
			return err
		}
	}
	var account *quota.Account
	if layout := x.server.config.Node.Layout(); layout != nil {
		account = x.server.quotaAccount(user, x.server.loadUsers(layout))
	}
	x.SetUser(user, account)
	return x.route.handler.Serve(&x.Call)
}
