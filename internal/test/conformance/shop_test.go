//go:build system && linux

package conformance

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

const shopOrders = 60

func (s suite) testShops(t *testing.T) {
	for _, impl := range s.clients {
		if impl.shop == nil {
			continue
		}
		for run := range effort.PickNightly(1, 10) {
			t.Run(fmt.Sprint(impl.name, "/", run), func(t *testing.T) {
				s.newScenario(t, nil).shop(impl, run)
			})
		}
	}
}

// shop runs a shop, and checks its counts. One node is paused and one is killed, each at the worst
// moment: it has applied an order or a sale, and the response has not reached the client.
func (s *scenario) shop(impl implementation, run int) {
	s.Cleanup(func() { require.NoError(s, s.heal()) })
	p := s.startProxy()
	p.writes.always((&shopFaults{s: s, pauseAt: 10 + run, resumeAt: 20 + run, killAt: 60 + 3*run}).handle)

	ctx, cancel := context.WithTimeout(s.Context(), 2*patience)
	defer cancel()
	arguments := []string{strings.Join(p.urls, ","), s.key, strconv.Itoa(shopOrders)}
	mustRun(s, impl.command(ctx, slices.Concat(impl.shop, arguments)...))
	require.True(s, slices.ContainsFunc(s.nodes, func(node *proc.Process) bool { return !node.Running() }), "a node was killed")
	require.NoError(s, s.heal())

	assert.Equal(s, []string{fmt.Sprintf(`{"sold":%d}`, shopOrders)}, s.stored("sales", s.key))
	orders := 0
	for _, err := range s.admin.List(ctx, "orders", s.key+"/") {
		require.NoError(s, err)
		orders++
	}
	assert.Equal(s, shopOrders, orders, "orders")
	var wishes []int
	for _, version := range s.read("wishes", s.key).Values {
		var items []int
		require.NoError(s, json.Unmarshal(version.Data, &items))
		wishes = append(wishes, items...)
	}
	slices.Sort(wishes)
	assert.Len(s, slices.Compact(wishes), shopOrders, "wishes")
}

// shopFaults pauses, resumes and kills nodes after certain numbers of successful orders and sales.
type shopFaults struct {
	s                         *scenario
	pauseAt, resumeAt, killAt int

	mu        sync.Mutex // held during each fault, so that only one node is down at a time
	successes int
}

func (f *shopFaults) handle(x *exchange) {
	response := x.forward()
	if response.StatusCode == http.StatusOK && !strings.Contains(x.request.URL.Path, "/wishes/") {
		if loss := f.countSuccess(x.node); loss != nil {
			loss(x)
			return
		}
	}
	x.relay(response)
}

// countSuccess returns what the client gets in place of the node's response, or nil.
func (f *shopFaults) countSuccess(node *proc.Process) fault {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.successes++
	switch f.successes {
	case f.pauseAt:
		assert.NoError(f.s, node.Pause())
		return stall
	case f.resumeAt:
		assert.NoError(f.s, f.s.heal())
	case f.killAt:
		assert.NoError(f.s, node.Kill())
		return disconnect
	}
	return nil
}
