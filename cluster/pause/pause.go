// Package pause suspends the writes to all linearizable buckets for a consistent backup. Other buckets
// have no transactions, and stay writable.
//
// A pause is a lease in the memory of every node, which its holder must keep renewing. It is not part
// of the agreed settings, so it ends without a majority, and never affects the read-only mode that an
// operator has set.
//
// A node renews a lease only if it has held it without a gap. A successful [Service.Renew] therefore
// proves that no node has admitted such a write since [Service.Begin] returned, however fast the clocks
// run.
package pause

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// callTimeout leaves the holder time to repeat a renewal before the lease expires.
const callTimeout = 3 * time.Second

var (
	beginMethod = rpc.Method[leaseRequest, bool]{ID: rpc.PauseBegin, Timeout: callTimeout}
	renewMethod = rpc.Method[leaseRequest, bool]{ID: rpc.PauseRenew, Timeout: callTimeout}
	endMethod   = rpc.Method[leaseRequest, bool]{ID: rpc.PauseEnd, Timeout: callTimeout}
)

// leaseRequest is the request of all methods. Their response is false if the node refuses it.
type leaseRequest struct {
	ID    string        `json:"id"`
	Nodes []ring.NodeID `json:"nodes"` // all that receive the request, sorted
}

// lease is this node's part of a pause.
type lease struct {
	nodes  []ring.NodeID // those with which the pause began
	expiry *time.Timer
}

// Service holds the leases of one node, and manages those of all nodes for its callers. Each call
// about a pause may go to a different node. It is safe for concurrent use.
type Service struct {
	mux   *rpc.Mux
	nodes func() []rpc.Node

	paused atomic.Bool // whether there are leases; every write reads it

	mu     sync.Mutex
	leases map[string]lease // by ID
}

// New returns a service, and registers its handlers. nodes lists every node that may coordinate
// writes: this one, all members, and the other live nodes.
func New(mux *rpc.Mux, nodes func() []rpc.Node) *Service {
	s := &Service{mux: mux, nodes: nodes, leases: map[string]lease{}}
	beginMethod.Handle(mux, s.handleBegin)
	renewMethod.Handle(mux, s.handleRenew)
	endMethod.Handle(mux, s.handleEnd)
	return s
}

// IsPaused reports whether this node must refuse writes to linearizable buckets.
func (s *Service) IsPaused() bool { return s.paused.Load() }

// Begin pauses writes for api.WritePauseLease, and returns the ID of the pause. It fails unless every
// node confirms. Pauses may overlap.
func (s *Service) Begin(ctx context.Context) (id string, err error) {
	for _, node := range s.nodes() {
		if !node.Alive {
			return "", request.Reject(api.CodeConflict, "every node must confirm a write pause, and %s is down", node.Name)
		}
	}

	// The caller cannot choose the ID, because a delayed copy of its request could hide a gap.
	id = rand.Text()
	if err := s.callAll(ctx, beginMethod, id); err != nil {
		return "", errors.Join(err, s.End(context.WithoutCancel(ctx), id))
	}
	return id, nil
}

// Renew extends a pause by api.WritePauseLease. It fails with api.CodeConflict if the pause has had a
// gap, and with api.CodeQuorumUnavailable if that is unknown.
func (s *Service) Renew(ctx context.Context, id string) error {
	return s.callAll(ctx, renewMethod, id)
}

// End ends a pause, unless it has ended already. If it fails, the nodes that it names resume writes
// when their leases expire.
func (s *Service) End(ctx context.Context, id string) error {
	return s.callAll(ctx, endMethod, id)
}

// callAll calls a method on all nodes, and returns a *request.Error unless all accept.
func (s *Service) callAll(ctx context.Context, method rpc.Method[leaseRequest, bool], id string) error {
	nodes := s.nodes()
	message := leaseRequest{ID: id}
	for _, node := range nodes {
		message.Nodes = append(message.Nodes, node.ID)
	}
	slices.Sort(message.Nodes)

	var silent []string
	for _, result := range method.Survey(ctx, s.mux, nodes, message) {
		if result.Err != nil {
			silent = append(silent, fmt.Sprintf("%s (%v)", result.Node.Name, result.Err))
			continue
		}
		if !result.Response {
			return request.Reject(api.CodeConflict, "the write pause has not held on %s: it has expired, or a node has restarted, joined or left", result.Node.Name)
		}
	}
	if len(silent) > 0 {
		return &request.Error{
			Code:    api.CodeQuorumUnavailable,
			Outcome: api.Unknown,
			Detail:  "a write pause needs every node, and there is no response from " + strings.Join(silent, ", "),
		}
	}
	return nil
}

func (s *Service) handleBegin(_ context.Context, _ ring.NodeID, message leaseRequest) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leases[message.ID] = lease{
		nodes:  message.Nodes,
		expiry: time.AfterFunc(api.WritePauseLease, func() { s.release(message.ID) }),
	}
	s.paused.Store(true)
	return true, nil
}

func (s *Service) handleRenew(_ context.Context, _ ring.NodeID, message leaseRequest) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	held, found := s.leases[message.ID]
	// A node that is no longer asked may have resumed writes unnoticed.
	if !found || !slices.Equal(held.nodes, message.Nodes) {
		return false, nil
	}
	return held.expiry.Reset(api.WritePauseLease), nil
}

func (s *Service) handleEnd(_ context.Context, _ ring.NodeID, message leaseRequest) (bool, error) {
	s.release(message.ID)
	return true, nil
}

func (s *Service) release(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if held, found := s.leases[id]; found {
		held.expiry.Stop()
		delete(s.leases, id)
	}
	s.paused.Store(len(s.leases) > 0)
}
