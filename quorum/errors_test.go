package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// Of five replicas, the last three in the preference list fail. The second is healthy, but responds
// only after a refused request has already lost its quorum.
func TestQuorumErrorsNameTheFailedReplicas(t *testing.T) {
	operations := map[string]func(context.Context, *Coordinator, ring.Key) error{
		"get": func(ctx context.Context, c *Coordinator, key ring.Key) error {
			_, err := c.Get(ctx, key, ReadOptions{})
			return err
		},
		"put": func(ctx context.Context, c *Coordinator, key ring.Key) error {
			_, err := c.Put(ctx, key, text("v"), WriteOptions{})
			return err
		},
		"list": func(ctx context.Context, c *Coordinator, key ring.Key) error {
			_, err := c.List(ctx, key.Bucket, ListOptions{Limit: 10})
			return err
		},
		"list a group": func(ctx context.Context, c *Coordinator, key ring.Key) error {
			_, err := c.List(ctx, key.Bucket, ListOptions{Limit: 10, Prefix: "k/"})
			return err
		},
		"batch get": func(ctx context.Context, c *Coordinator, key ring.Key) error {
			reads := []Read{{Key: key}}
			err := c.Batch(ctx, reads, nil, nil)
			return cmp.Or(err, reads[0].Err)
		},
		"batch put": func(ctx context.Context, c *Coordinator, key ring.Key) error {
			writes := []Write{{Key: key, Value: text("v")}}
			err := c.Batch(ctx, nil, writes, nil)
			return cmp.Or(err, writes[0].Err)
		},
	}
	faults := map[string]fate{
		"refused": {err: &netError{outcome: health.Unreachable, notApplied: true}},
		"silent":  {dropRequest: true},
	}

	for operationName, operation := range operations {
		for faultName, fault := range faults {
			for _, linearizable := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, %s, linearizable=%t", operationName, faultName, linearizable), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						settings := request.Bucket{N: 5, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Group: "/", Linearizable: linearizable}
						c, key := newClusterWith(t, 5, "b", settings)
						defer c.close()
						owners := c.owners(key)
						_, err := owners[0].coordinator.Put(t.Context(), key, text("first"), WriteOptions{})
						require.NoError(t, err)
						synctest.Wait()

						want := c.failRequestsTo(owners[2:], fault)
						for range 8 { // later requests find the circuit breakers open
							got := namedReplicas(t, operation(t.Context(), owners[0].coordinator, key))
							if slices.ContainsFunc(got, func(name string) bool { return !slices.Contains(want, name) }) {
								t.Fatalf("got failed replicas %v, want only those of %v", got, want)
							}
							// A read may time out before it has asked every silent replica.
							if faultName == "refused" && !slices.Equal(got, want) {
								t.Fatalf("got failed replicas %v, want %v", got, want)
							}
						}
					})
				})
			}
		}
	}
}

// failRequestsTo injects a fault into the requests to some nodes, and delays all other responses. It
// returns the sorted names of those nodes.
func (c *cluster) failRequestsTo(nodes []*memNode, fault fate) (names []string) {
	c.setFates(func(_, to ring.NodeID, _ string) fate {
		if slices.Contains(nodes, c.nodes[to]) {
			return fault
		}
		return fate{back: time.Millisecond}
	})
	for _, node := range nodes {
		names = append(names, node.coordinator.nodeName(c.layout))
	}
	slices.Sort(names)
	return names
}

// namedReplicas returns the sorted names of the failed replicas of an error. There must be some, and
// the detail must have each with its reason.
func namedReplicas(t *testing.T, err error) []string {
	t.Helper()
	e, ok := errors.AsType[*request.Error](err)
	if !ok {
		t.Fatalf("got %v, want a quorum error", err)
	}
	var got []string
	for _, r := range e.Replicas {
		got = append(got, r.Node)
		if clause := r.Node + " failed (" + r.Error + ")"; !strings.Contains(e.Detail, clause) {
			t.Fatalf("got detail %q, want it to contain %q", e.Detail, clause)
		}
	}
	if len(got) == 0 {
		t.Fatalf("got %v, want an error that lists replicas", e)
	}
	slices.Sort(got)
	return got
}

func TestQuorumErrorNamesFailingConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		node := c.node(1).coordinator
		node.config.CannotConnect = func(ring.NodeID) bool { return true }

		_, err := node.Get(t.Context(), ring.NewKey("b", "k"), ReadOptions{})
		require.ErrorContains(t, err, "this node cannot connect to it")
		require.True(t, isDown(node.checkReachable(c.node(2).id, time.Now())), "a fallback replica may take its place")
	})
}
