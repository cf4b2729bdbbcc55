package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	probeInterval = 5 * time.Second // between rounds of probes, while the client makes requests
	probeTimeout  = 2 * time.Second
)

// regionLocator finds the ready nodes in the client's region by probing /readyz, which needs no
// credentials. It is safe for concurrent use.
//
// Only probes decide this, not failed requests. During a network partition, requests that need
// another region fail on all local nodes, but requests at level local must still stay in the
// region.
type regionLocator struct {
	region string
	// located is closed once a node of the region has answered, or the first round has ended.
	located     chan struct{}
	markLocated func()

	mu      sync.Mutex
	regions []string  // by node, from its last probe; "" = it is not ready, or did not answer
	found   bool      // some node has been in the region
	due     time.Time // of the next round
	probing bool
}

func newRegionLocator(region string, nodes int) *regionLocator {
	l := &regionLocator{region: region, located: make(chan struct{}), regions: make([]string, nodes)}
	l.markLocated = sync.OnceFunc(func() { close(l.located) })
	return l
}

// nodeOrder returns all nodes, in the order in which a request tries them.
func (c *Client) nodeOrder(ctx context.Context) ([]int, error) {
	l := c.locator
	if l == nil {
		return c.rotation.order(), nil
	}
	if l.tryBeginProbeRound() {
		go c.probeAll()
	}
	c.awaitLocation(ctx)
	anyRegion := c.rotation.order()
	order, err := l.sortLocalFirst(anyRegion)
	if err == nil && order[0] != anyRegion[0] {
		c.rotation.startAt(order[0]) // it demotes only the node at which it starts
	}
	return order, err
}

// awaitLocation waits until the nodes have been located, but no longer than the hedge delay.
func (c *Client) awaitLocation(ctx context.Context) {
	select {
	case <-c.locator.located: // as for most requests, which then need no timer
		return
	default:
	}
	timeout := time.NewTimer(c.hedgeDelay(ctx, Request{}))
	defer timeout.Stop()
	select {
	case <-c.locator.located:
	case <-timeout.C:
	case <-ctx.Done(): // the attempt reports it
	}
}

// tryBeginProbeRound reports whether the caller is to probe the nodes now.
func (l *regionLocator) tryBeginProbeRound() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.probing || time.Now().Before(l.due) {
		return false
	}
	l.probing = true
	l.due = time.Now().Add(probeInterval)
	return true
}

// probeSoon makes the next request begin a round. The locator may be nil.
func (l *regionLocator) probeSoon() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.due = time.Time{}
}

// probeAll probes all nodes in parallel. It outlives the request that has started it, by at most
// probeTimeout.
func (c *Client) probeAll() {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	l := c.locator
	var probes sync.WaitGroup
	for node := range c.nodes {
		probes.Go(func() { l.recordProbe(node, c.probeRegion(ctx, node)) })
	}
	probes.Wait()
	l.markLocated()

	l.mu.Lock()
	defer l.mu.Unlock()
	l.probing = false
}

// probeRegion returns the region of a node, or "" if the node is not ready or cannot be reached.
func (c *Client) probeRegion(ctx context.Context, node int) string {
	a := &attempt{node: node}
	if err := c.roundTrip(ctx, a, Request{Method: http.MethodGet, Path: "/readyz"}); err != nil {
		return ""
	}
	var ready struct {
		Region string `json:"region"`
	}
	if err := json.Unmarshal(a.body, &ready); err != nil {
		return ""
	}
	return ready.Region
}

func (l *regionLocator) recordProbe(node int, region string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.regions[node] = region
	if region == l.region {
		l.found = true
		l.markLocated()
	}
}

// sortLocalFirst moves the ready nodes of the region to the front, and nodes that are not ready to the
// end. It fails if the region is certainly that of no node.
func (l *regionLocator) sortLocalFirst(order []int) ([]int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.found && !slices.Contains(l.regions, "") {
		regions := slices.Compact(slices.Sorted(slices.Values(l.regions)))
		return nil, invalidArgument(fmt.Sprintf("Config.Region is %q, but all of Config.Nodes are in %s: correct the name, or add the nodes of that region", l.region, strings.Join(regions, ", ")))
	}
	var near, far, notReady []int
	for _, node := range order {
		switch l.regions[node] {
		case l.region:
			near = append(near, node)
		case "":
			notReady = append(notReady, node)
		default:
			far = append(far, node)
		}
	}
	return slices.Concat(near, far, notReady), nil
}
