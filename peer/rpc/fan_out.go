package rpc

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/rondodb/rondo/ring"
)

// CallAll calls the method on several nodes in parallel, and returns the successful responses.
func (m Method[Request, Response]) CallAll(ctx context.Context, mux *Mux, nodes []ring.NodeID, request Request) map[ring.NodeID]Response {
	return Gather(nodes, func(id ring.NodeID) (Response, error) {
		return m.Call(ctx, mux, id, request)
	})
}

// Gather runs call for several nodes in parallel, and returns the successful results.
func Gather[T any](nodes []ring.NodeID, call func(ring.NodeID) (T, error)) map[ring.NodeID]T {
	results := map[ring.NodeID]T{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, id := range nodes {
		calls.Go(func() {
			result, err := call(id)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			results[id] = result
		})
	}
	calls.Wait()
	return results
}

// Node is a target of [Method.Survey].
type Node struct {
	ID    ring.NodeID
	Name  string
	Alive bool
}

// Result is the response of one node, or the reason why there is none.
type Result[Response any] struct {
	Node     Node
	Response Response // valid only if Err is nil
	Err      error
}

var errDown = errors.New("it is down")

// Survey is like CallAll, for reports that must say which nodes are missing and why. It returns a result
// for every node, sorted by name, and does not call those that are known to be down.
func (m Method[Request, Response]) Survey(ctx context.Context, mux *Mux, nodes []Node, request Request) []Result[Response] {
	results := make([]Result[Response], len(nodes))
	var calls sync.WaitGroup
	for i, node := range nodes {
		result := &results[i]
		result.Node = node
		if !node.Alive {
			result.Err = errDown
			continue
		}
		calls.Go(func() {
			result.Response, result.Err = m.Call(ctx, mux, node.ID, request)
		})
	}
	calls.Wait()
	slices.SortFunc(results, func(a, b Result[Response]) int { return strings.Compare(a.Node.Name, b.Node.Name) })
	return results
}
