package quorum

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// returnedKeys is the number of keys that withReturnedNode writes. They are in one key group.
const returnedKeys = 4

// singleReplicaReads has every kind of read with r=1. Each returns how many keys it has found.
var singleReplicaReads = map[string]func(ctx context.Context, c *Coordinator) (int, error){
	"get": func(ctx context.Context, c *Coordinator) (found int, err error) {
		for i := range returnedKeys {
			result, err := c.Get(ctx, returnedKey(i), ReadOptions{R: 1})
			if err != nil {
				return 0, err
			}
			found += result.Object.CountValues()
		}
		return found, nil
	},
	"batch": func(ctx context.Context, c *Coordinator) (found int, err error) {
		var reads []Read
		for i := range returnedKeys {
			reads = append(reads, Read{Key: returnedKey(i), Options: ReadOptions{R: 1}})
		}
		err = c.Batch(ctx, reads, nil, nil)
		for i := range reads {
			err = errors.Join(err, reads[i].Err)
			found += reads[i].Result.Object.CountValues()
		}
		return found, err
	},
	"listing": countListed(ListOptions{}),
	"range":   countListed(ListOptions{Prefix: "g/", Values: true}),
	"search":  countListed(ListOptions{By: "t"}),
}

func countListed(options ListOptions) func(context.Context, *Coordinator) (int, error) {
	options.R = 1
	options.Limit = 100
	return func(ctx context.Context, c *Coordinator) (int, error) {
		page, err := c.List(ctx, "orders", options)
		return len(page.Keys), err
	}
}

func returnedKey(i int) ring.Key { return ring.NewKey("orders", fmt.Sprint("g/", i)) }

// withReturnedNode runs a test for every kind of read, through an owner and through another node. The
// owner that the coordinator would ask first has restarted and lacks all keys. The other owners have
// them, and report the given freshness.
func withReturnedNode(t *testing.T, others message.Freshness, test func(t *testing.T, c *cluster, returned *memNode, read func(timeout time.Duration) int)) {
	for name, read := range singleReplicaReads {
		for _, through := range []string{"itself", "another node"} {
			t.Run(name+" through "+through, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					settings := indexed
					settings.Group = "/"
					c := orders(t, 4, settings)
					defer c.close()
					owners := c.owners(settings.PlaceKey(c.layout, "orders", "g/"))
					returned := owners[0]
					c.set(func() { c.down[returned.id] = true })
					for i := range returnedKeys {
						mustWrite(t, owners[1], returnedKey(i), order{c: i, t: i}.value(), WriteOptions{W: request.Quorum})
					}
					synctest.Wait()
					c.set(func() { c.down[returned.id] = false })

					for _, n := range owners {
						freshness := others
						if n == returned {
							freshness = message.Restarted
						}
						n.coordinator.Close()
						n.start(Config{Freshness: func(ring.ReplicaGroup) message.Freshness { return freshness }})
					}
					coordinator := returned.coordinator
					if through != "itself" {
						coordinator = owners[3].coordinator
					}
					test(t, c, returned, func(timeout time.Duration) int {
						ctx, cancel := context.WithTimeout(t.Context(), timeout)
						defer cancel()
						found, err := read(ctx, coordinator)
						require.NoError(t, err)
						return found
					})
				})
			})
		}
	}
}

// The returned node is avoided even though it responds fastest.
func TestReadsAvoidAReplicaThatIsCatchingUp(t *testing.T) {
	for _, others := range []message.Freshness{message.CaughtUp, message.Disconnected} {
		withReturnedNode(t, others, func(t *testing.T, c *cluster, returned *memNode, read func(time.Duration) int) {
			c.setFates(func(_, to ring.NodeID, _ string) fate {
				if to == returned.id {
					return fate{}
				}
				return fate{delay: 100 * time.Millisecond}
			})
			if found := read(5 * time.Second); found != returnedKeys {
				t.Errorf("found %d of %d keys", found, returnedKeys)
			}
		})
	}
}

// The better replicas suddenly become slow, but not so slow that they count as failed.
func TestNoHedgeToAReplicaThatIsCatchingUp(t *testing.T) {
	withReturnedNode(t, message.CaughtUp, func(t *testing.T, c *cluster, returned *memNode, read func(time.Duration) int) {
		for range 100 { // earn a budget for hedging
			read(time.Second)
		}
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			if to == returned.id {
				return fate{}
			}
			return fate{delay: 200 * time.Millisecond}
		})
		if found := read(5 * time.Second); found != returnedKeys {
			t.Errorf("found %d of %d keys", found, returnedKeys)
		}
	})
}

// Avoiding a replica is only a preference. Gossip has not noticed yet that the other owners are silent.
func TestReplicaThatIsCatchingUpIsTheLastResort(t *testing.T) {
	for _, timeout := range []time.Duration{200 * time.Millisecond, 5 * time.Second} {
		withReturnedNode(t, message.CaughtUp, func(t *testing.T, c *cluster, returned *memNode, read func(time.Duration) int) {
			settings := returned.buckets.Get("orders")
			nonOwner := c.owners(settings.PlaceKey(c.layout, "orders", "g/"))[3]
			c.setFates(func(_, to ring.NodeID, _ string) fate {
				return fate{dropRequest: to != returned.id && to != nonOwner.id}
			})
			read(timeout)
		})
	}
}
