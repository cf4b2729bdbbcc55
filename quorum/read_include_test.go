package quorum

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestReadIncludesANodeOrSaysThatItHasNot(t *testing.T) {
	for _, keys := range []int{1, 5, 100} {
		for _, reporter := range []string{"slow", "failing", "former owner"} {
			t.Run(fmt.Sprint(keys, " ", reporter), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(t, 3)
					defer c.close()
					c.setFates(func(_, to ring.NodeID, _ string) fate {
						switch {
						case to != c.ids[2]:
							return fate{}
						case reporter == "failing":
							return fate{err: &wireError{text: "refused", outcome: "error"}}
						}
						return fate{delay: 200 * time.Millisecond}
					})
					include := c.ids[2:]
					if reporter == "former owner" {
						include = []ring.NodeID{"other"}
					}
					reads := make([]Read, keys)
					for i := range reads {
						storeOrder(t, fmt.Sprint(i), paddedOrder(vclock.Object{}, ""), c.node(3))
						reads[i] = Read{Key: ring.NewKey("orders", fmt.Sprint(i)), Options: ReadOptions{Include: include}}
					}

					require.NoError(t, c.node(1).serving().Batch(t.Context(), reads, nil, nil))
					for _, read := range reads {
						require.NoError(t, read.Err)
						if reporter == "failing" {
							require.Equal(t, include, read.Result.Omitted)
							continue
						}
						require.Empty(t, read.Result.Omitted)
						require.Equal(t, 1, read.Result.Object.CountValues())
					}
				})
			})
		}
	}
}

// A read that needs one replica, such as that of a local watch in a small region, discards the first response of such a node.
func TestReadIncludesANodeThatIsCatchingUp(t *testing.T) {
	for _, keys := range []int{1, 5, 100} {
		for _, through := range []int{1, 3} {
			t.Run(fmt.Sprint(keys, " through node ", through), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(t, 3)
					defer c.close()
					c.node(3).coordinator.Close()
					c.node(3).start(Config{Freshness: func(ring.ReplicaGroup) message.Freshness { return message.Restarted }})
					reads := make([]Read, keys)
					for i := range reads {
						storeOrder(t, fmt.Sprint(i), paddedOrder(vclock.Object{}, ""), c.node(3))
						reads[i] = Read{Key: ring.NewKey("orders", fmt.Sprint(i)), Options: ReadOptions{R: 1, Include: c.ids[2:]}}
					}

					require.NoError(t, c.node(through).serving().Batch(t.Context(), reads, nil, nil))
					for _, read := range reads {
						require.NoError(t, read.Err)
						require.Empty(t, read.Result.Omitted)
						require.Equal(t, 1, read.Result.Object.CountValues())
						require.Equal(t, keys > maxSingleReads, read.batched)
					}
				})
			})
		}
	}
}

func TestAdmissionChargesForTheChangeLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		settings := request.DefaultBucket
		settings.KeepChanges = time.Hour
		c, key := newClusterWith(t, 1, "logged", settings)
		defer c.close()
		coordinator := c.node(1).serving()
		coordinator.config.Backlog = func() admission.Backlog { return admission.Paced }

		ticket := coordinator.admission.newTicket(t.Context(), Write{Key: key}, Write{Key: ring.NewKey("plain", key.Name)})
		assert.Greater(t, ticket.byBucket["logged"].bytes, ticket.byBucket["plain"].bytes)
	})
}
