package client

import (
	"sync"
	"time"
)

// unresponsivePenalty is for how long a node that did not answer ranks behind all others.
const unresponsivePenalty = 30 * time.Second

// nodeRotation decides in which order requests try the nodes, identified by their index in
// Client.nodes. It is safe for concurrent use.
//
// A timeout weighs more than a 5xx status. During a leader change, all healthy nodes may respond
// with 503, and that must not send the client back to the stalled node.
type nodeRotation struct {
	mu          sync.Mutex
	first       int         // where requests start
	silentUntil []time.Time // by node: the end of its unresponsivePenalty
	timedOutAt  []time.Time // by node: see excusesTimeout
}

func newNodeRotation(nodes, first int) *nodeRotation {
	return &nodeRotation{first: first, silentUntil: make([]time.Time, nodes), timedOutAt: make([]time.Time, nodes)}
}

// order returns all nodes, in the order in which to try them.
func (r *nodeRotation) order() []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.orderLocked()
}

func (r *nodeRotation) orderLocked() []int {
	nodes := len(r.silentUntil)
	order := append(make([]int, 0, nodes), r.first)
	var silent []int
	for i := 1; i < nodes; i++ {
		node := (r.first + i) % nodes
		if until := r.silentUntil[node]; !until.IsZero() && time.Now().Before(until) {
			silent = append(silent, node)
		} else {
			order = append(order, node)
		}
	}
	return append(order, silent...)
}

// startAt makes later requests start at a node.
func (r *nodeRotation) startAt(node int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.first = node
}

// demote makes later requests start at another node, unless they have left this one already.
func (r *nodeRotation) demote(node int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.first == node && len(r.silentUntil) > 1 {
		r.first = r.orderLocked()[1]
	}
}

// demoteUnresponsive demotes a node that did not answer.
func (r *nodeRotation) demoteUnresponsive(node int) {
	r.mu.Lock()
	r.silentUntil[node] = time.Now().Add(unresponsivePenalty)
	r.mu.Unlock()
	r.demote(node)
}

// excusesTimeout reports whether a caller's timeout leaves the client at a node. It does so for silenceLimit in each
// unresponsivePenalty, or callers with short timeouts would never leave a node whose disk has stalled.
func (r *nodeRotation) excusesTimeout(node int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.timedOutAt[node]) > unresponsivePenalty {
		r.timedOutAt[node] = time.Now()
	}
	return time.Since(r.timedOutAt[node]) < silenceLimit
}

// markResponsive ends a node's unresponsivePenalty.
func (r *nodeRotation) markResponsive(node int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.silentUntil[node] = time.Time{}
}
