package quorum

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/fields"
)

var (
	scoreKey    = ring.NewKey("orders", "k")
	unreachable = fate{err: &netError{health.Unreachable, true}}
)

// scores returns a cluster in which every node owns a merge bucket with the index t.
func scores(t *testing.T, nodes int) *cluster {
	return orders(t, nodes, request.Bucket{N: nodes, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Merge: true, Index: "t"})
}

func patchScore(t *testing.T, n *memNode, change string) error {
	_, err := n.coordinator.Put(t.Context(), scoreKey, patch(change), WriteOptions{})
	return err
}

// apartFromEachOther cuts the link between nodes 1 and 2. Messages take time, so their writes are concurrent.
func apartFromEachOther(from, to ring.NodeID, _ string) fate {
	if from != nodeID(3) && to != nodeID(3) {
		return unreachable
	}
	return fate{delay: time.Millisecond}
}

// Only node 3 receives both changes from their writers, and then fails.
func TestSearchFindsConcurrentChangesOfACounter(t *testing.T) {
	for _, test := range []struct{ name, other, total string }{
		{"addition", `{"t":{"$add":1}}`, "12"},
		{"assignment", `{"t":20}`, "21"},
		{"removal", `{"t":null}`, "1"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := scores(t, 3)
				defer c.close()
				require.NoError(t, patchScore(t, c.node(3), `{"t":10}`))
				synctest.Wait()

				c.setFates(apartFromEachOther)
				batch := []Write{{Key: scoreKey, Value: patch(`{"t":{"$add":1}}`)}}
				var writers sync.WaitGroup
				writers.Go(func() { assert.NoError(t, patchScore(t, c.node(1), test.other)) })
				writers.Go(func() { assert.NoError(t, c.node(2).coordinator.Batch(t.Context(), nil, batch, nil)) })
				writers.Wait()
				require.NoError(t, batch[0].Err)

				c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{} })
				c.set(func() { c.down[nodeID(3)] = true })
				time.Sleep(time.Minute) // until the circuit breakers close
				assert.Equal(t, []string{"k"}, searchAllPages(t, c, ListOptions{Is: []string{test.total}, Limit: 1}))
			})
		})
	}
}

func TestConcurrentAdditionFailsUnlessAQuorumHasTheTotal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := scores(t, 3)
		defer c.close()
		start := time.Now()
		c.setFates(func(from, to ring.NodeID, class string) fate {
			if class != "write" && time.Since(start) >= 10*time.Millisecond {
				return unreachable // the first round succeeds, and the read of the second fails
			}
			f := apartFromEachOther(from, to, class)
			if class == "write" && from == nodeID(2) {
				f.delay = 10 * time.Millisecond
			}
			return f
		})
		var first sync.WaitGroup
		first.Go(func() { assert.NoError(t, patchScore(t, c.node(1), `{"t":{"$add":1}}`)) })
		err := patchScore(t, c.node(2), `{"t":{"$add":1}}`)
		first.Wait()

		var e *request.Error
		require.ErrorAs(t, err, &e)
		assert.Equal(t, api.Unknown, e.Outcome)
		assert.Contains(t, e.Detail, "the write was applied")
	})
}

// Every node adds to one counter, and reaches only a random majority. A majority must then index the total.
func TestMajorityIndexesTheTotalOfConcurrentAdditions(t *testing.T) {
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			nodes := 3 + 2*random.IntN(2)
			c := scores(t, nodes)
			defer c.close()
			cut := map[ring.NodeID][]ring.NodeID{}
			for i := range nodes {
				for _, j := range random.Perm(nodes - 1)[:nodes/2] {
					cut[c.ids[i]] = append(cut[c.ids[i]], c.ids[(i+1+j)%nodes])
				}
			}
			c.setFates(func(from, to ring.NodeID, _ string) fate {
				if slices.Contains(cut[from], to) {
					return unreachable
				}
				return fate{delay: time.Duration(random.IntN(5000)) * time.Microsecond}
			})
			var writers sync.WaitGroup
			for _, n := range c.nodes {
				writers.Go(func() { assert.NoError(t, patchScore(t, n, `{"t":{"$add":1}}`), "seed %d", seed) })
			}
			writers.Wait()

			query := fields.Query{By: "t", Is: []string{fmt.Sprint(nodes)}}
			ranges, err := query.Ranges()
			require.NoError(t, err)
			search := fields.Search{Index: fields.Index{Fields: "t"}, Ranges: ranges}
			withTotal := 0
			for _, n := range c.nodes {
				if search.FirstEntry("k", n.store.object(scoreKey)) != "" {
					withTotal++
				}
			}
			assert.Greater(t, withTotal, nodes/2, "seed %d", seed)
		})
	}
}
