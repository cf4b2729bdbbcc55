// Package inspect queries the administration API of running nodes for tests: whether replicas are
// in sync, which hints are pending, whether a ring change is complete, and the metrics. It reads no
// keys, so it never triggers read repair. It also checks that nodes do not leak secrets.
package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/ring"
)

// Node is the API of one node.
type Node struct {
	Name string
	URL  string // base address
	// As holds the credentials and TLS settings, or is nil if there are none. Its Nodes field is
	// ignored.
	As *client.Config
}

// Ask runs a call, such as admin.TombstoneStatus, against this node only. Errors that the node returns
// wrap a *client.Error.
func Ask[T any](ctx context.Context, n Node, call func(context.Context, *client.Client) (T, error)) (answer T, err error) {
	var config client.Config
	if n.As != nil {
		config = *n.As
	}
	config.Nodes = []string{n.URL}
	c, err := client.New(config)
	if err != nil {
		return answer, fmt.Errorf("ask %s: %w", n.Name, err)
	}
	defer c.Close()

	answer, err = call(ctx, c)
	if err != nil {
		return answer, fmt.Errorf("ask %s: %w", n.Name, err)
	}
	return answer, nil
}

// Change begins a ring change.
func (n Node) Change(ctx context.Context, change api.RingChange) (*api.RingChangeResult, error) {
	return Ask(ctx, n, func(ctx context.Context, c *client.Client) (*api.RingChangeResult, error) {
		return admin.ChangeRing(ctx, c, change, false)
	})
}

// Metrics are the metrics of a node. Names include the labels, as in
// rondo_antientropy_exchanges_total{result="ok"}.
type Metrics map[string]float64

// Metrics reads the node's metrics.
func (n Node) Metrics(ctx context.Context) (Metrics, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	all := Metrics{}
	return Ask(ctx, n, func(ctx context.Context, c *client.Client) (Metrics, error) {
		return all, c.Do(ctx, client.Request{
			Path: "/metrics",
			Each: func(b []byte) error {
				line := string(b)
				i := strings.LastIndexByte(line, ' ')
				if i < 0 || line[0] == '#' {
					return nil
				}
				if value, err := strconv.ParseFloat(line[i+1:], 64); err == nil {
					all[line[:i]] = value
				}
				return nil
			},
		}, nil)
	})
}

// Sum adds up a metric over all of its labels. A missing metric counts as 0.
func (m Metrics) Sum(name string) (sum float64) {
	for full, value := range m {
		if full == name || strings.HasPrefix(full, name+"{") {
			sum += value
		}
	}
	return sum
}

// preferenceLists returns the node names for each partition, in order of preference.
func preferenceLists(ctx context.Context, c *client.Client) ([][]string, error) {
	ring := &api.Ring{}
	query := url.Values{"n": {"7"}}
	err := c.Do(ctx, client.Request{Path: "/v1/cluster/ring", Query: query}, ring)
	all := make([][]string, len(ring.Partitions))
	for i, p := range ring.Partitions {
		all[i] = p.Owners
	}
	return all, err
}

// emptyRoot is the root hash of an empty Merkle tree. Nodes may omit such trees.
const emptyRoot = "0000000000000000"

// Equal returns nil if all owners of each replica group have the same Merkle root, and therefore
// the same objects. nodes must include every member.
func Equal(ctx context.Context, nodes []Node) error {
	roots := map[string]map[ring.ReplicaGroup]string{}
	groups := map[ring.ReplicaGroup]bool{}
	for _, n := range nodes {
		a, err := Ask(ctx, n, admin.NodeStatusWithPartitions)
		if err != nil {
			return err
		}
		roots[n.Name] = map[ring.ReplicaGroup]string{}
		for _, t := range a.Merkle {
			g := ring.ReplicaGroup{Partition: t.Partition, N: t.N}
			roots[n.Name][g] = t.Root
			if t.Root != emptyRoot {
				groups[g] = true
			}
		}
	}
	if len(groups) == 0 {
		return errors.New("no node has a tree with anything in it") // equality proves nothing
	}
	owners, err := Ask(ctx, nodes[0], preferenceLists)
	if err != nil {
		return err
	}
	differ := 0
	example := ""
	for g := range groups {
		if g.Partition >= len(owners) {
			return fmt.Errorf("partition %d of %d", g.Partition, len(owners))
		}
		var seen, texts []string
		for _, name := range owners[g.Partition][:min(g.N, len(owners[g.Partition]))] {
			root := roots[name][g]
			root = cmp.Or(root, emptyRoot)
			seen = append(seen, root)
			texts = append(texts, name+" "+root)
		}
		slices.Sort(seen)
		if len(slices.Compact(seen)) > 1 {
			differ++
			example = fmt.Sprintf("partition %d (n=%d): %v", g.Partition, g.N, texts)
		}
	}
	if differ > 0 {
		return fmt.Errorf("%d of %d replica groups differ, for example %s", differ, len(groups), example)
	}
	return nil
}

// CountHints returns the number of hints that a node stores, and the number of partitions for which
// it has dropped hints.
func CountHints(h *api.Hints) (hints, divergent int) {
	for _, t := range h.Targets {
		hints += t.Count
		divergent += t.DivergentPartitions
	}
	return hints, divergent
}

// NoHints returns nil if none of the nodes stores hints or has dropped any.
func NoHints(ctx context.Context, nodes []Node) error {
	var errs []error
	for _, n := range nodes {
		errs = append(errs, checkNoHints(ctx, n))
	}
	return errors.Join(errs...)
}

func checkNoHints(ctx context.Context, n Node) error {
	h, err := Ask(ctx, n, admin.Hints)
	if err != nil {
		return err
	}
	if !h.Known {
		return fmt.Errorf("%s is still counting its hints", n.Name)
	}
	if hints, divergent := CountHints(h); hints+divergent > 0 {
		return fmt.Errorf("%s keeps %d hints, %d partitions divergent: %+v", n.Name, hints, divergent, h.Targets)
	}
	return nil
}

// PartitionCounts returns how many partitions each node owns.
func PartitionCounts(r *api.Ring) map[string]int {
	share := map[string]int{}
	for _, p := range r.Partitions {
		for _, name := range p.Owners {
			share[name]++
		}
	}
	return share
}

// Settled returns the ring if all the nodes agree on it, its owners are exactly the named ones, no
// change is in progress, and cleanup is complete. Otherwise the error says what is missing.
func Settled(ctx context.Context, nodes []Node, owners ...string) (*api.Ring, error) {
	var first *api.Ring
	for _, n := range nodes {
		r, err := Ask(ctx, n, admin.Ring)
		if err != nil {
			return nil, err
		}
		first = cmp.Or(first, r)
		if r.Ring != first.Ring || r.Hash != first.Hash {
			return nil, fmt.Errorf("%s knows ring %d %s, %s knows %d %s", n.Name, r.Ring, r.Hash, nodes[0].Name, first.Ring, first.Hash)
		}
		if err := checkStable(r); err != nil {
			return nil, fmt.Errorf("%s: %w", n.Name, err)
		}
		// The node may not have started its cleanup yet.
		a, err := Ask(ctx, n, admin.NodeStatus)
		if err != nil {
			return nil, err
		}
		if a.Retired < r.Ring {
			return nil, fmt.Errorf("%s has completed cleanup for ring %d, but not yet for %d", n.Name, a.Retired, r.Ring)
		}
	}
	have := slices.Sorted(maps.Keys(PartitionCounts(first)))
	slices.Sort(owners)
	if !slices.Equal(have, owners) {
		return nil, fmt.Errorf("the owners of ring %d are %v, want %v", first.Ring, have, owners)
	}
	return first, nil
}

// checkStable returns an error if a ring change or its cleanup is still in progress.
func checkStable(r *api.Ring) error {
	if r.Phase != "stable" {
		waits := "no progress reported"
		if r.Change != nil {
			waits = strings.Join(r.Change.WaitsFor, "; ")
		}
		return fmt.Errorf("ring %d is %s: %s", r.Ring, r.Phase, waits)
	}
	if r.Change == nil {
		return nil
	}
	var errs []error
	for _, n := range r.Change.Nodes {
		if n.CleanupReplicaGroups > 0 || n.Health == "alive" && n.Retired < r.Ring {
			errs = append(errs,
				fmt.Errorf("%s holds %d replica groups that it does not own, and has retired %d of ring %d %s", n.Name, n.CleanupReplicaGroups, n.Retired, r.Ring, n.Error))
		}
	}
	return errors.Join(errs...)
}
