package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// putInBatch is Put as a part of a batch.
func (c *Coordinator) putInBatch(ctx context.Context, key ring.Key, value request.Value, options WriteOptions) (WriteResult, error) {
	writes := []Write{
		{Key: ring.NewKey("other", key.Name), Value: text("other")},
		{Key: key, Value: value, Options: options},
		{Key: ring.NewKey("other", "bad"), Value: request.Value{TTL: 1}},
	}
	for i := range 4 { // so that other owners coordinate several
		writes = append(writes, Write{Key: ring.NewKey("other", fmt.Sprint(i)), Value: text("x")})
	}
	if err := c.Batch(ctx, nil, writes, nil); err != nil {
		return WriteResult{}, err
	}
	if e, ok := writes[2].Err.(*request.Error); !ok || e.Outcome != api.NotApplied {
		return WriteResult{}, fmt.Errorf("the bad write beside it: %w", writes[2].Err)
	}
	return writes[1].Result, writes[1].Err
}

// getInBatch is Get as a part of a batch.
func (c *Coordinator) getInBatch(ctx context.Context, key ring.Key, options ReadOptions) (ReadResult, error) {
	reads := []Read{
		{Key: ring.NewKey("other", key.Name), Options: options},
		{Key: key, Options: options},
		{Key: ring.NewKey(key.Bucket, "beside "+key.Name), Options: ReadOptions{R: 1}},
	}
	reads[0].Options.Session = nil
	writes := []Write{{Key: ring.NewKey("other", "written"), Value: text("x")}}
	if err := c.Batch(ctx, reads, writes, nil); err != nil {
		return ReadResult{}, err
	}
	return reads[1].Result, reads[1].Err
}

// Each owner gets the writes of a batch in one message. An owner that is dead, hangs or fails
// delays nothing, and a dead one gets hints. An owner with a full disk refuses all writes.
func TestBatchIsOneMessage(t *testing.T) {
	const writes = 100
	for name, test := range map[string]struct {
		fates  fate // of batches to the last node
		dead   bool
		full   error // of its disk
		stored bool
		hints  int
	}{
		"all well": {stored: true},
		"dead":     {dead: true, hints: writes},
		"full":     {full: &message.Refusal{Text: "full", Kind: health.DiskFull}},
		"hangs":    {fates: fate{dropRequest: true}},
		"fails":    {fates: fate{err: &netError{health.Failed, false}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				last := c.nodes[c.ids[2]]
				c.dead[last.id], last.store.fullErr = test.dead, test.full
				c.setFates(func(_, to ring.NodeID, class string) fate {
					if to == last.id && class == "write_batch" {
						return test.fates
					}
					return fate{}
				})
				for range 2 { // the second one replaces what the first one wrote
					batch := make([]Write, writes)
					for i := range batch {
						batch[i] = Write{
							Key:   ring.NewKey("b", fmt.Sprint(i)),
							Value: text(fmt.Sprint(i)),
						}
					}
					began := time.Now()
					by := c.nodes[c.ids[0]].coordinator
					require.NoError(t, by.Batch(t.Context(), nil, batch, nil))
					for _, w := range batch {
						r := w.Result.Receipt
						require.NoError(t, w.Err, w.Key.Name)
						require.GreaterOrEqual(t, r.Acked, 2, w.Key.Name)
						require.GreaterOrEqual(t, r.Durable, 2, w.Key.Name)
						require.Equal(t, 3, r.N, w.Key.Name)
					}
					assert.LessOrEqual(t, time.Since(began), 100*time.Millisecond)
				}
				time.Sleep(10 * time.Second)
				// a ring change does not wait for leftover work
				for _, n := range c.nodes {
					require.NoError(t, n.coordinator.gate.Drain(t.Context()))
				}
				c.close()
				want := map[string]int{"write_batch": 4, "write": 0}
				if test.dead {
					want["write_batch"] = 2
				}
				for class, n := range want {
					if got := c.sent(class); got != n {
						t.Errorf("got %d messages %q, want %d", got, class, n)
					}
				}
				if got := len(c.nodes[c.ids[0]].store.hints); got != test.hints {
					t.Errorf("got %d hints, want %d", got, test.hints)
				}
				for i := range writes {
					key := ring.NewKey("b", fmt.Sprint(i))
					for _, n := range c.nodes {
						if n != last || test.stored {
							require.Len(t, n.store.object(key).Siblings, 1, "key %s on %s", key.Name, n.id)
						}
					}
				}
			})
		})
	}
}

// A batch of reads and writes through a node that owns few of its keys takes one message for each
// node and kind, not one for each key.
func TestBatchThroughAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 200
		c := newCluster(t, 6)
		defer c.close()
		by := c.nodes[c.ids[0]].coordinator
		writes, reads := make([]Write, keys), make([]Read, keys)
		for i := range writes {
			writes[i] = Write{Key: ring.NewKey("b", fmt.Sprint(i)), Value: text(fmt.Sprint(i))}
			reads[i] = Read{Key: writes[i].Key}
		}
		require.NoError(t, by.Batch(t.Context(), nil, writes, nil))
		time.Sleep(time.Second) // every owner has them
		require.NoError(t, by.Batch(t.Context(), reads, nil, nil))
		for i := range writes {
			w, r := &writes[i], &reads[i]
			require.NoError(t, w.Err, "key %s", w.Key.Name)
			require.GreaterOrEqual(t, w.Result.Receipt.Acked, 2, "key %s", w.Key.Name)
			require.NoError(t, r.Err, "key %s", w.Key.Name)
			require.Equal(t, 2, r.Result.Receipt.Replied, "key %s", w.Key.Name)
			require.Equal(t, []string{fmt.Sprint(i)}, values(r.Result.Object), "key %s", w.Key.Name)
		}
		for class, most := range map[string]int{
			"forwarded_batch": 5, "coordinate": 0, "write_batch": 6 * 5, "read_batch": 5, "read": 0, "digest": 0, "write": 0,
		} {
			if got := c.sent(class); got > most {
				t.Errorf("got %d messages %q, want %d at most", got, class, most)
			}
		}
	})
}

// Two nodes accept no writes. The writes that need both of them fail, and do not delay the rest of
// the batch.
func TestBatchWithWritesThatHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 6)
		defer c.close()
		hangs := c.ids[4:]
		c.setFates(func(_, to ring.NodeID, class string) fate {
			return fate{dropRequest: slices.Contains(hangs, to) &&
				(class == "write_batch" || class == "write")}
		})
		writes := make([]Write, 100)
		for i := range writes {
			writes[i] = Write{Key: ring.NewKey("b", fmt.Sprint(i)), Value: text("x")}
		}
		require.NoError(t, c.node(1).coordinator.Batch(t.Context(), nil, writes, nil))
		for _, w := range writes {
			owners := c.layout.Owners(c.layout.Partition(w.Key.Token), 3)
			both := slices.Contains(owners, hangs[0]) && slices.Contains(owners, hangs[1])
			if w.Err != nil && !both {
				t.Errorf("%s: %v", w.Key.Name, w.Err)
			}
		}
	})
}

// Every node coordinates many batches at once, and serves those of the other nodes.
func TestManyBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, clients = 6, 40
		c := newCluster(t, nodes)
		defer c.close()
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{delay: time.Millisecond} })
		var batches sync.WaitGroup
		for i := range nodes * clients {
			batches.Go(func() {
				writes := make([]Write, 30)
				for k := range writes {
					writes[k] = Write{Key: ring.NewKey("b", fmt.Sprint(i, k)), Value: text("x")}
				}
				err := c.node(i%nodes+1).coordinator.Batch(t.Context(), nil, writes, nil)
				for _, w := range writes {
					if !assert.NoError(t, errors.Join(err, w.Err), "key %s", w.Key.Name) {
						return
					}
				}
			})
		}
		batches.Wait()
		if got, most := c.sent("coordinate")+c.sent("forwarded_batch"), (nodes-1)*nodes*clients; got > most {
			t.Errorf("%d writes or batches were forwarded, want %d at most", got, most)
		}
	})
}

// Nodes that respond later than a batch waits are slow, not down, so their circuit breakers stay
// closed.
func TestBatchesOfSlowReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		c.setFates(func(_, _ ring.NodeID, _ string) fate {
			return fate{delay: 1500 * time.Millisecond}
		})
		by := c.node(1)
		// After such reads, a batch waits for more than a second, so a timeout would count against the node.
		for _, id := range c.ids[1:] {
			node := by.coordinator.health.Of(id)
			for range 16 {
				sent := time.Now().Add(-120 * time.Millisecond)
				require.NoError(t, node.BeginRequest(sent))
				node.EndRequest(time.Now(), sent, "read", health.OK)
			}
		}
		var batches sync.WaitGroup
		for i := range 2 * silentAfter {
			batches.Go(func() {
				reads := []Read{
					{Key: ring.NewKey("b", fmt.Sprint(i))},
					{Key: ring.NewKey("b", fmt.Sprint("other", i))},
				}
				err := by.coordinator.Batch(t.Context(), reads, nil, nil)
				assert.NoError(t, err)
				assert.NoError(t, reads[0].Err)
				assert.NoError(t, reads[1].Err)
			})
		}
		batches.Wait()
		if n := by.events.count(EventBreakerOpen); n > 0 {
			t.Errorf("opened breakers: got %d, want 0", n)
		}
	})
}

// Reads that do not fit into the response fail with an error that says so. A client that repeats
// them eventually gets everything.
func TestBatchResponseIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		by := c.nodes[c.ids[0]].coordinator
		large := request.Value{ContentType: vclock.TypeBytes, Bytes: make([]byte, api.MaxBatchBytes/3)}
		var left []Read
		for i := range 7 {
			key := ring.NewKey("b", fmt.Sprint(i))
			_, err := by.Put(t.Context(), key, large, WriteOptions{})
			require.NoError(t, err)
			left = append(left, Read{Key: key})
		}
		for round := 0; len(left) > 0; round++ {
			require.NoError(t, by.Batch(t.Context(), left, nil, nil))
			var again []Read
			for _, r := range left {
				if r.Err != nil {
					errorOf(t, r.Err, api.CodeTooLarge)
					again = append(again, Read{Key: r.Key})
				}
			}
			done := len(left) - len(again)
			require.GreaterOrEqual(t, done, 1, "reads answered in round %d", round)
			require.LessOrEqual(t, done, 3, "reads answered in round %d", round)
			left = again
		}
	})
}
