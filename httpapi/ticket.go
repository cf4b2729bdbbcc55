package httpapi

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// If a reused connection breaks, a browser sends the request again, and a page can neither prevent nor
// see that. So a page fetches a ticket for each write. The node that receives the write, which behind a
// load balancer may be any, first redeems the ticket at the node that issued it. Only one copy succeeds.
//
// A node remembers the tickets that are still valid, not those that were used. Forgetting, as in a
// restart, can thus refuse a write, but never lets a second copy through.

// ticketHeader carries NODE.NUMBER. A response repeats it if its request has redeemed the ticket.
const ticketHeader = "Rondo-Ticket"

// ticketsPerGeneration bounds the memory for tickets that are never used to about 5 MiB.
const ticketsPerGeneration = 1 << 17

// redeemMethod needs no check of the protocol version, because only the ticket's issuer is called.
var redeemMethod = rpc.Method[uint64, bool]{ID: rpc.RedeemTicket, Timeout: 2 * time.Second}

// ticketBook holds the numbers of a node's valid tickets. The zero value is ready, and it is safe for
// concurrent use.
type ticketBook struct {
	mu       sync.Mutex
	current  map[uint64]bool
	previous map[uint64]bool // dropped when current is full again
}

func (b *ticketBook) issue() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.current == nil || len(b.current) == ticketsPerGeneration {
		b.previous = b.current
		b.current = map[uint64]bool{}
	}
	number := rand.Uint64()
	b.current[number] = true
	return number
}

// redeem reports whether a ticket was valid, and invalidates it.
func (b *ticketBook) redeem(number uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	wasValid := b.current[number] || b.previous[number]
	delete(b.current, number)
	delete(b.previous, number)
	return wasValid
}

func (b *ticketBook) handleRedeem(_ context.Context, _ ring.NodeID, number uint64) (bool, error) {
	return b.redeem(number), nil
}

// serveTicket serves GET /v1/ticket.
func (s *Server) serveTicket(c *call.Call) error {
	ticket := fmt.Sprintf("%s.%x", s.config.NodeID, s.tickets.issue())
	return c.Response.SendJSON(http.StatusOK, map[string]string{"ticket": ticket})
}

// redeemTicket returns an error if a write has a ticket that another copy of it may have used.
func (x *serverCall) redeemTicket() error {
	// Public routes include the refusal after which a proxy takes the request to another node.
	if !x.IsWrite() || x.route.permission == public {
		return nil
	}
	values := x.Request.Header[ticketHeader]
	if len(values) == 0 {
		return nil
	}
	issuer, digits, _ := strings.Cut(values[0], ".")
	number, err := strconv.ParseUint(digits, 16, 64)
	if err != nil || len(values) > 1 {
		return problem.Invalid("invalid %s header: send it once, with a ticket from GET /v1/ticket", ticketHeader)
	}

	wasValid, err := x.redeemAt(ring.NodeID(issuer), number)
	if err != nil {
		return ticketError(fmt.Sprintf("cannot reach the node that issued the ticket (%v)", err))
	}
	if !wasValid {
		return ticketError("the ticket has been used, or its node has restarted")
	}
	x.Response.Header()[ticketHeader] = values
	return nil
}

// redeemAt redeems a ticket at its issuer, and reports whether it was valid.
func (x *serverCall) redeemAt(issuer ring.NodeID, number uint64) (bool, error) {
	config := &x.server.config
	if string(issuer) == config.NodeID {
		return x.server.tickets.redeem(number), nil
	}
	// The transport keeps state for every ID that is called, so clients must not be able to invent any.
	if !slices.ContainsFunc(config.Nodes(), func(node rpc.Node) bool { return node.ID == issuer }) {
		return false, errors.New("it is not a member")
	}
	ctx, cancel := x.Context()
	defer cancel()
	return redeemMethod.Call(ctx, config.RPC, issuer, number)
}

func ticketError(cause string) error {
	return &request.Error{
		Code:    problem.TicketRefused,
		Outcome: api.Unknown,
		Detail:  cause + ", so this may be a second copy of the request: check whether the first was applied",
	}
}
