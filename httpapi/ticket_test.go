package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// ticketCluster is a set of servers that can call each other, and count their writes together.
type ticketCluster struct {
	t       *testing.T
	servers map[ring.NodeID]*Server
	unready ring.NodeID
	writes  int
}

func newTicketCluster(t *testing.T) *ticketCluster {
	c := &ticketCluster{t: t, servers: map[ring.NodeID]*Server{}}
	c.start("n1")
	c.start("n2")
	return c
}

func (c *ticketCluster) start(id ring.NodeID) {
	f := newReplica(c.t)
	f.ready = func() (bool, string) { return id != c.unready, "cannot reach any peer" }
	f.put = func(context.Context, ring.Key, request.Value, quorum.WriteOptions) (quorum.WriteResult, error) {
		c.writes++
		return quorum.WriteResult{Receipt: f.receipt(2)}, nil
	}
	c.servers[id] = newServer(c.t, f, func(config *Config) {
		config.NodeID = string(id)
		config.Nodes = func() []rpc.Node { return []rpc.Node{{ID: "n1"}, {ID: "n2"}} }
		config.RPC = rpc.NewMux(id, c)
	})
}

func (c *ticketCluster) Call(ctx context.Context, to ring.NodeID, version uint64, _ peer.Op, body []byte) ([]byte, error) {
	if c.servers[to] == nil {
		return nil, errors.New("connection refused")
	}
	return c.servers[to].config.RPC.Serve(ctx, "caller", version, body)
}

func (c *ticketCluster) ticket(node ring.NodeID) string {
	response := httptest.NewRecorder()
	c.servers[node].ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://localhost/v1/ticket", nil))
	var document struct{ Ticket string }
	require.NoError(c.t, json.Unmarshal(response.Body.Bytes(), &document))
	return document.Ticket
}

func (c *ticketCluster) put(node ring.NodeID, ticket string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodPut, "http://localhost/v1/kv/b/k", strings.NewReader("1"))
	r.Header.Set(ticketHeader, ticket)
	r.Header.Set(requireReadyHeader, "true")
	response := httptest.NewRecorder()
	c.servers[node].ServeHTTP(response, r)
	return response
}

func TestTicketAdmitsOneCopy(t *testing.T) {
	for name, test := range map[string]struct {
		first, second ring.NodeID
		between       func(*ticketCluster)
	}{
		"same node":        {"n1", "n1", func(*ticketCluster) {}},
		"issuer first":     {"n1", "n2", func(*ticketCluster) {}},
		"issuer second":    {"n2", "n1", func(*ticketCluster) {}},
		"issuer restarted": {"n1", "n1", func(c *ticketCluster) { c.start("n1") }},
		"issuer down":      {"n1", "n2", func(c *ticketCluster) { delete(c.servers, "n1") }},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTicketCluster(t)
			ticket := c.ticket("n1")
			first := c.put(test.first, ticket)
			assert.Equal(t, http.StatusOK, first.Code)
			assert.Equal(t, ticket, first.Header().Get(ticketHeader))

			test.between(c)
			second := c.put(test.second, ticket)
			assert.Equal(t, 1, c.writes)
			assert.Contains(t, second.Body.String(), `"code":"ticket_refused"`)
			assert.Contains(t, second.Body.String(), `"outcome":"unknown"`)
			assert.Empty(t, second.Header().Get(ticketHeader))
		})
	}
}

// A proxy takes a declined request to the next node.
func TestDeclinedWriteKeepsItsTicket(t *testing.T) {
	c := newTicketCluster(t)
	c.unready = "n2"
	ticket := c.ticket("n1")
	assert.Equal(t, http.StatusBadGateway, c.put("n2", ticket).Code)
	assert.Equal(t, http.StatusOK, c.put("n1", ticket).Code)
}

func TestMalformedTicketIsRefused(t *testing.T) {
	c := newTicketCluster(t)
	for _, ticket := range []string{"", "undefined", "n1.", "n1.xyz"} {
		assert.Equal(t, http.StatusBadRequest, c.put("n1", ticket).Code, ticket)
	}
}

func TestTicketOfUnknownNodeIsRefusedWithoutACall(t *testing.T) {
	assert.Contains(t, newTicketCluster(t).put("n1", "n9.1").Body.String(), "it is not a member")
}

func TestUnusedTicketsAreForgotten(t *testing.T) {
	var book ticketBook
	redeemed := book.issue()
	forgotten := book.issue()
	for range ticketsPerGeneration {
		book.issue()
	}
	assert.True(t, book.redeem(redeemed))
	assert.False(t, book.redeem(redeemed))
	for range ticketsPerGeneration {
		book.issue()
	}
	assert.False(t, book.redeem(forgotten))
}
