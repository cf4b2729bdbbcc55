package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"

	goclient "github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/traceparent"
)

// Backups, restores, exports and imports are written against the Go client. A node runs them with a
// client that calls its own handlers, so that they pass the same checks and limits as any request. These
// local requests use no socket and no password. Their identity is a context value, which nothing that
// arrives over the network can have. They are left out of the HTTP metrics, the slow request log and the
// event history, where the operation as a whole appears instead.

// localTransport serves requests in this process. It buffers each response, so it is not for streams.
// If the context of a request has a budget.Grant, the response must fit into that, or the error is a budget.Shortage.
type localTransport struct {
	server *Server
	parent *call.Call // the request on whose behalf it acts; nil for the node's own work

	isGuaranteed bool // its requests never wait for the memory of clients
}

// ownWorkUser holds the memory of the node's own work. No user can have this name.
const ownWorkUser = "(node)"

// localTransportKey is the context key for the *localTransport of a local request.
type localTransportKey struct{}

// LocalClient returns a client for the node's own work. It has admin permissions, and its requests are
// not audited. They count against the node's memory, but never wait for it, so the caller must limit
// them. It must not be used for watches or other streams, and need not be closed.
func (s *Server) LocalClient() *goclient.Client { return s.localClientFor(nil) }

// localClientFor returns a client with the user, the quota and the deadline of a request. It must not be
// used after that request's handler has returned.
func (s *Server) localClientFor(parent *call.Call) *goclient.Client {
	local, _ := goclient.New(goclient.Config{ // cannot fail with this configuration
		Nodes:     []string{"http://localhost"},
		Transport: &localTransport{server: s, parent: parent, isGuaranteed: parent == nil},
	})
	// Bulk operations wait for memory in turns, and must not hold a page read or a grant meanwhile.
	return local.WithoutOverloadRetries()
}

// RoundTrip implements http.RoundTripper.
func (t *localTransport) RoundTrip(r *http.Request) (response *http.Response, err error) {
	if err := cmp.Or(r.Context().Err(), t.server.requests.Err()); err != nil {
		return nil, err
	}
	memory := budget.GrantOf(r.Context())
	if memory.Held() > 0 { // it has waited for its turn already, and its grant limits it
		t = &localTransport{server: t.server, parent: t.parent, isGuaranteed: true}
	}

	// The caller's context may carry the connection, the routing state and the memory of other work, so
	// only its cancellation is passed on.
	ctx, cancel := context.WithCancel(t.server.requests)
	defer cancel()
	stop := context.AfterFunc(r.Context(), cancel)
	defer stop()

	local := r.Clone(context.WithValue(ctx, localTransportKey{}, t))
	if local.Body == nil {
		local.Body = http.NoBody
	}
	if t.parent != nil { // for the logs
		local.RemoteAddr = t.parent.Request.RemoteAddr
		for _, name := range []string{"X-Forwarded-For", traceparent.Header} {
			local.Header[name] = t.parent.Request.Header[name]
		}
	}

	defer func() {
		if cause := recover(); cause != nil { // where net/http would close the connection
			err = fmt.Errorf("the response was aborted: %v", cause)
		}
	}()
	buffered := &bufferedResponse{header: http.Header{}, status: http.StatusOK, memory: memory}
	t.server.ServeHTTP(buffered, local)
	if buffered.lacksMemory {
		return nil, budget.Shortage{Bytes: responseCopies * buffered.size}
	}
	return &http.Response{
		StatusCode:    buffered.status,
		Header:        buffered.header,
		Body:          io.NopCloser(&buffered.body),
		ContentLength: buffered.size,
		Request:       r,
	}, nil
}

// authenticateLocal takes the place of authentication for a local request.
func (x *serverCall) authenticateLocal() {
	if parent := x.local.parent; parent == nil {
		x.SetUser(builtinAdmin, nil)
	} else {
		x.SetUser(parent.User, parent.QuotaAccount())
		x.Memory = parent.Memory.NewSibling() // or it could wait for the other batches of its import
		if !parent.Deadline.IsZero() {
			x.Deadline = parent.Deadline
		}
	}
	if x.local.isGuaranteed {
		x.Memory = x.server.config.Memory.NewGuaranteedGrant(ownWorkUser)
	}
}

// isAuditedLocalRequest reports whether a local request writes keys for a user. The audit log must have
// those, or an import would be a way around it.
func (x *serverCall) isAuditedLocalRequest() bool { return x.local.parent != nil && x.IsWrite() }

// responseCopies is the number of copies of a local response: in bufferedResponse, in the client, and
// decoded.
const responseCopies = 3

// bufferedResponse is an http.ResponseWriter that keeps the response in memory.
type bufferedResponse struct {
	header http.Header
	status int
	body   net.Buffers // grows without copying, and drops each chunk once it has been read
	size   int64
	memory *budget.Grant

	lacksMemory bool // the body is discarded, and only its size is counted
}

func (b *bufferedResponse) Header() http.Header { return b.header }

func (b *bufferedResponse) WriteHeader(status int) { b.status = status }

func (b *bufferedResponse) Write(data []byte) (int, error) {
	b.size += int64(len(data))
	// The handler holds memory of a later stage, so it must not wait for this one.
	b.lacksMemory = b.lacksMemory || !b.memory.TryGrow(responseCopies*b.size)
	if b.lacksMemory {
		b.body = nil
	} else {
		b.body = append(b.body, bytes.Clone(data))
	}
	return len(data), nil
}
