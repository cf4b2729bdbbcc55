// Package relay carries an HTTP request to another node over the peer transport, and streams the
// response back. A client that can reach one node can thus ask about any other.
//
// A call between nodes has one response and a deadline, but a repair reports its progress for hours.
// So the target runs the handler in the background, and the relaying node fetches the output in chunks.
//
// Invariants:
//
//   - A request is sent once, and is never retried.
//   - No password leaves the relaying node. The target trusts its peers to say who the user is, as it
//     trusts them to change the list of users.
//   - The handler is canceled when the relaying node gives up or stops fetching.
//   - The target buffers a bounded amount of output for a bounded number of requests.
//
// relay.go has the messages and the relaying side, and target.go the other side.
package relay

import (
	"context"
	"crypto/rand"
	"net/http"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

const (
	// pollTime is how long the target waits for output before it sends an empty chunk.
	pollTime = time.Second

	// callTimeout is how long the relaying node waits for one chunk.
	callTimeout = pollTime + 4*time.Second
)

// The last two methods take the ID of a stream.
var (
	startMethod  = rpc.Method[startRequest, Chunk]{ID: rpc.RelayStart, Timeout: callTimeout}
	nextMethod   = rpc.Method[string, Chunk]{ID: rpc.RelayNext, Timeout: callTimeout}
	cancelMethod = rpc.Method[string, struct{}]{ID: rpc.RelayCancel, Timeout: time.Second}
)

// Request is an HTTP request whose user the relaying node has authenticated.
type Request struct {
	Method string      `json:"method"`
	URI    string      `json:"uri"` // the path and the query
	Header http.Header `json:"header,omitempty"`
	Body   []byte      `json:"body,omitempty"`

	UserName string       `json:"user,omitempty"` // "" for an anonymous client
	Grants   []auth.Grant `json:"grants"`
	Client   string       `json:"client"` // the client's address, for logs
}

// User returns the user of the request, without a password.
func (r *Request) User() *auth.User { return &auth.User{Name: r.UserName, Grants: r.Grants} }

type startRequest struct {
	Request

	// Stream is chosen by the sender, so that it can cancel a request whose first chunk it never gets.
	Stream string `json:"stream"`
}

// Chunk is a part of a response. It is empty if the handler has produced nothing for a while.
type Chunk struct {
	// Status and Header are set in one chunk of a response, no later than its first byte.
	Status int         `json:"status,omitempty"`
	Header http.Header `json:"header,omitempty"`
	Body   []byte      `json:"body,omitempty"`

	// Last marks the end of the response. Code is then its error code, or "" after a success.
	Last bool     `json:"last,omitempty"`
	Code api.Code `json:"code,omitempty"`
}

// Send has another node serve a request, and passes each chunk of the response to receive. It returns nil
// only if the response is complete. started reports whether the target has confirmed that it runs the
// request; if not, message.NotApplied tells from the error whether it may have.
func Send(ctx context.Context, mux *rpc.Mux, to ring.NodeID, request Request, receive func(Chunk) error) (started bool, err error) {
	stream := rand.Text()
	defer func() {
		if err != nil {
			// If this call fails too, the target cancels the request after abandonTime.
			_, _ = cancelMethod.Call(context.WithoutCancel(ctx), mux, to, stream)
		}
	}()

	chunk, err := startMethod.Call(ctx, mux, to, startRequest{Request: request, Stream: stream})
	if err != nil {
		return false, err
	}
	for {
		if err := receive(chunk); err != nil {
			return true, err
		}
		if chunk.Last {
			return true, nil
		}
		chunk, err = nextMethod.Call(ctx, mux, to, stream)
		if err != nil {
			return true, err
		}
	}
}
