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
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// newMerging returns a cluster in which the bucket of key merges.
func newMerging(t *testing.T, n int) (*cluster, ring.Key) {
	t.Helper()
	b := request.DefaultBucket
	b.Merge = true
	return newClusterWith(t, n, "b", b)
}

func patch(text string) request.Value {
	return request.Value{Patch: true, ContentType: vclock.TypeJSON, Bytes: []byte(text)}
}

func object(text string) request.Value {
	return request.Value{ContentType: vclock.TypeJSON, Bytes: []byte(text)}
}

func mustWrite(t *testing.T, n *memNode, key ring.Key, v request.Value, o WriteOptions) WriteResult {
	t.Helper()
	result, err := n.coordinator.Put(t.Context(), key, v, o)
	require.NoError(t, err, v.Bytes)
	return result
}

// allShow checks the result of a quorum read through each node.
func allShow(t *testing.T, c *cluster, key ring.Key, want ...string) {
	t.Helper()
	for _, id := range c.ids {
		if got := shownBy(t, c.nodes[id], key); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("through %s: %q, want %q", id, got, want)
		}
	}
}

// A merge bucket refuses bounds and cannot change its type, so the advice must name both types.
func TestPatchOfPlainBucketAdvisesBothTypes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newClusterWith(t, 3, "b", request.DefaultBucket)
		decrement := patch(`{"left":{"$add":-1,"$min":0}}`)

		_, err := c.nodes[c.ids[0]].coordinator.Put(t.Context(), key, decrement, WriteOptions{})

		assert.ErrorContains(t, err, `{"resolve":"merge"}`)
		assert.ErrorContains(t, err, `{"consistency":"linearizable"}`)
	})
}

// Clients increment one counter through all nodes concurrently, while one node is partitioned and
// rejoins.
func TestAdditionsAreExact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 4)
		defer c.close()
		const each = 50
		var group sync.WaitGroup
		for _, id := range c.ids {
			for range 2 {
				group.Go(func() {
					for i := range each {
						if id == c.ids[1] && i == each/2 {
							c.set(func() { c.down[id] = true })
							time.Sleep(time.Millisecond)
							c.set(func() { c.down[id] = false })
						}
						var e *request.Error
						for {
							time.Sleep(100 * time.Microsecond) // so that the partition ends while all clients write
							_, err := c.nodes[id].coordinator.Put(t.Context(), key, patch(`{"n":{"$add":1}}`), WriteOptions{})
							if err == nil {
								break
							}
							if !assert.ErrorAs(t, err, &e) {
								break
							}
							if !assert.Equal(t, api.NotApplied, e.Outcome, "error: %v", err) {
								break
							}
						}
					}
				})
			}
		}
		group.Wait()
		allShow(t, c, key, fmt.Sprintf(`{"n":%d}`, 2*each*len(c.ids)))
	})
}

// Two clients delete what each of them has written, at the same time. What is left is not listed.
func TestConcurrentDeletesLeaveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 3)
		defer c.close()
		// Both reads are served before either coordinator stores its write, and both writes are stored
		// before either arrives.
		c.setFates(func(_, _ ring.NodeID, _ string) fate {
			return fate{delay: 10 * time.Millisecond, back: 10 * time.Millisecond}
		})
		var deletes sync.WaitGroup
		var written [2]WriteResult
		for i, value := range []string{`{"a":1}`, `{"b":1}`} {
			written[i] = mustWrite(t, c.node(i+1), key, object(value), WriteOptions{EmptyContext: true})
		}
		time.Sleep(time.Second)
		allShow(t, c, key, `{"a":1,"b":1}`)
		for i := range written {
			deletes.Go(func() {
				mustWrite(t, c.node(i+1), key, request.Value{Delete: true}, WriteOptions{Context: &written[i].Context})
			})
		}
		deletes.Wait()
		time.Sleep(time.Second)
		require.Len(t, c.node(3).store.object(key).Siblings, 2, "concurrent deletes must be siblings")
		allShow(t, c, key)
		page, err := c.node(3).coordinator.List(t.Context(), key.Bucket, ListOptions{Limit: 10})
		require.NoError(t, err)
		assert.Empty(t, page.Keys)
	})
}

// Each coordinator has missed the previous acknowledged write. Its own change is still ordered
// after that write.
func TestChangesFollowWhatTheirCoordinatorMissed(t *testing.T) {
	for name, test := range map[string]struct {
		first, missed, then request.Value
		ahead               time.Duration // of the clock that stamps what is missed
		want                string
	}{
		"add after a delete": {
			object(`{"n":5}`), request.Value{Delete: true}, patch(`{"n":{"$add":1}}`), 0, `{"n":1}`,
		},
		"add after a new value": {
			object(`{"n":5}`), patch(`{"n":100}`), patch(`{"n":{"$add":1}}`), 0, `{"n":101}`,
		},
		"add after an addition": {
			object(`{"n":5}`), patch(`{"n":{"$add":1}}`), patch(`{"n":{"$add":1}}`), 0, `{"n":7}`,
		},
		"set after a fast clock": {
			object(`{}`), patch(`{"a":1}`), patch(`{"a":2}`), time.Hour, `{"a":2}`,
		},
		"remove after a set": {
			object(`{}`), patch(`{"a":1}`), patch(`{"a":null}`), 0, `{}`,
		},
		"replace after a set": {
			object(`{}`), patch(`{"a":1}`), object(`{"b":1}`), 0, `{"b":1}`,
		},
		"replace after a fast clock": {
			object(`{}`), object(`{"a":1}`), object(`{"b":1}`), time.Hour, `{"b":1}`,
		},
		"delete after a set": {
			object(`{}`), patch(`{"a":1}`), request.Value{Delete: true}, 0, ``,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, key := newMerging(t, 3)
				defer c.close()
				owners := c.owners(key)
				mustWrite(t, owners[0], key, test.first, WriteOptions{W: request.All})
				c.set(func() { c.down[owners[0].id] = true })
				owners[1].coordinator.config.Now = func() time.Time {
					return time.Now().Add(test.ahead)
				}
				mustWrite(t, owners[1], key, test.missed, WriteOptions{})
				c.set(func() { clear(c.down) })
				for _, o := range owners[1:] {
					owners[0].coordinator.NodeConnected(o.id)
				}
				mustWrite(t, owners[0], key, test.then, WriteOptions{})
				if test.want == "" {
					allShow(t, c, key)
				} else {
					allShow(t, c, key, test.want)
				}
			})
		})
	}
}

// A write with a context replaces exactly what the context covers, even if its coordinator lacks
// those versions.
func TestDocumentsWithContexts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 3)
		defer c.close()
		owners := c.owners(key)
		mustWrite(t, owners[0], key, object(`{"a":1}`), WriteOptions{W: request.All})
		c.set(func() { c.down[owners[0].id] = true })
		mustWrite(t, owners[1], key, patch(`{"n":{"$add":3},"b":1}`), WriteOptions{})
		read, err := owners[1].coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		seen := read.Object.Context()
		c.set(func() { clear(c.down) })
		for _, o := range owners[1:] {
			owners[0].coordinator.NodeConnected(o.id)
		}
		mustWrite(t, owners[2], key, patch(`{"c":1}`), WriteOptions{})
		put := mustWrite(t, owners[0], key, object(`{"n":7}`), WriteOptions{Context: &seen})
		allShow(t, c, key, `{"c":1,"n":7}`)
		mustWrite(t, owners[1], key, patch(`{"n":{"$add":1}}`), WriteOptions{})
		allShow(t, c, key, `{"c":1,"n":8}`)
		_, err = owners[0].coordinator.Put(t.Context(), key, object(`{}`), WriteOptions{Context: &put.Context})
		var e *request.Error
		require.ErrorAs(t, err, &e, "a write that has not seen an addition")
		assert.Equal(t, api.CodeConflict, e.Code)
		assert.Equal(t, api.NotApplied, e.Outcome)
	})
}

// The context of a patch covers only that patch. A write with that context replaces no other
// increments, even if the same node coordinated them.
func TestContextsOfPatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 3)
		defer c.close()
		owners := c.owners(key)
		first := mustWrite(t, owners[0], key, patch(`{"n":{"$add":5}}`), WriteOptions{})
		own := mustWrite(t, owners[0], key, patch(`{"n":{"$add":1}}`), WriteOptions{})
		for _, v := range []request.Value{object(`{"b":1}`), {Delete: true}} {
			for _, seen := range []vclock.Context{first.Context, own.Context} {
				_, err := owners[0].coordinator.Put(t.Context(), key, v, WriteOptions{Context: &seen})
				errorOf(t, err, api.CodeConflict)
			}
		}
		allShow(t, c, key, `{"n":6}`)

		// The coordinator has missed a version that another node wrote with a fast clock.
		other := ring.NewKey(key.Bucket, "other")
		owners = c.owners(other)
		c.set(func() { c.down[owners[0].id] = true })
		owners[1].coordinator.config.Now = func() time.Time { return time.Now().Add(time.Hour) }
		mustWrite(t, owners[1], other, patch(`{"a":1}`), WriteOptions{})
		c.set(func() { clear(c.down) })
		for _, o := range owners[1:] {
			owners[0].coordinator.NodeConnected(o.id)
		}
		own = mustWrite(t, owners[0], other, patch(`{"a":2,"n":{"$add":1}}`), WriteOptions{})
		allShow(t, c, other, `{"a":2,"n":1}`)
		mustWrite(t, owners[0], other, object(`{"b":1}`), WriteOptions{Context: &own.Context})
		allShow(t, c, other, `{"b":1}`)
	})
}

func TestDocumentsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 3)
		defer c.close()
		n := c.nodes[c.ids[0]]
		session := object(`{"user":"alice"}`)
		session.TTL = time.Minute
		mustWrite(t, n, key, session, WriteOptions{})
		renew := patch(`{}`)
		renew.TTL = time.Hour
		got := mustWrite(t, n, key, renew, WriteOptions{ReturnValue: true})
		assert.Equal(t, `[{"user":"alice"}]`, fmt.Sprint(values(got.Object)))
		mustWrite(t, n, key, patch(`{"seen":1}`), WriteOptions{}) // keeps the expiry
		time.Sleep(59 * time.Minute)
		allShow(t, c, key, `{"seen":1,"user":"alice"}`)
		time.Sleep(time.Minute)
		allShow(t, c, key)
		mustWrite(t, n, key, patch(`{"user":"bob"}`), WriteOptions{})
		allShow(t, c, key, `{"user":"bob"}`)
	})
}

func TestPatchNeedsABucketThatMerges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 3)
		defer c.close()
		n := c.nodes[c.ids[0]].coordinator
		for what, write := range map[string]func(context.Context) error{
			"a patch elsewhere": func(ctx context.Context) error {
				_, err := n.Put(ctx, ring.NewKey("other", "k"), patch(`{}`), WriteOptions{})
				return err
			},
			"an encoded document elsewhere": func(ctx context.Context) error {
				v := request.Value{ContentType: vclock.TypeDocument, Bytes: document.Document{}.Encode()}
				_, err := n.Put(ctx, ring.NewKey("other", "k"), v, WriteOptions{})
				return err
			},
			"text": func(ctx context.Context) error {
				_, err := n.Put(ctx, key, text("x"), WriteOptions{})
				return err
			},
			"a list": func(ctx context.Context) error {
				_, err := n.Put(ctx, key, object(`[1]`), WriteOptions{})
				return err
			},
		} {
			var e *request.Error
			err := write(t.Context())
			require.ErrorAs(t, err, &e, what)
			assert.Equal(t, api.CodeInvalidArgument, e.Code, what)
			assert.Equal(t, api.NotApplied, e.Outcome, what)
		}
	})
}

// A patch is coordinated by a node that has missed a delete. One owner misses the patch, and
// garbage collects the delete. The deleted fields stay deleted.
func TestDeletedFieldsStayDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 3)
		defer c.close()
		owners := c.owners(key)
		up := func() {
			c.set(func() { clear(c.down) })
			for _, n := range owners {
				for _, other := range owners {
					n.coordinator.NodeConnected(other.id)
				}
			}
		}
		mustWrite(t, owners[0], key, object(`{"a":1}`), WriteOptions{W: request.All})
		c.set(func() { c.down[owners[1].id] = true })
		mustWrite(t, owners[0], key, request.Value{Delete: true}, WriteOptions{})
		stable := owners[2].store.object(key).MaxTime()
		up()
		c.set(func() { c.down[owners[2].id] = true })
		mustWrite(t, owners[1], key, patch(`{"b":1}`), WriteOptions{})
		up()
		forget(key, stable, owners[2])
		for _, from := range []int{0, 2} { // as storage.Store.Join takes it: without what was collected
			o := owners[from].store.object(key)
			o.Siblings = slices.DeleteFunc(o.Siblings, func(s vclock.Sibling) bool {
				return s.Time <= stable
			})
			for _, to := range owners {
				if to != owners[from] && (from > 0 || to == owners[2]) {
					require.NoError(t, to.store.Merge(key, vclock.AppendObject(nil, o)))
				}
			}
		}
		allShow(t, c, key, `{"b":1}`)
	})
}

// A client with the context of a document that was since deleted and garbage collected can create
// it again.
func TestContextOutlivesItsDocument(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 4)
		defer c.close()
		owners := c.owners(key)
		mustWrite(t, owners[0], key, patch(`{"n":{"$add":3}}`), WriteOptions{W: request.All})
		read, err := owners[1].coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		seen := read.Object.Context()
		for i, v := range []request.Value{object(`{"a":1}`), patch(`{"a":1}`), {Delete: true}} {
			forget(key, seen.Time, owners...)
			result, err := owners[i].coordinator.Put(t.Context(), key, v, WriteOptions{Context: &seen})
			require.NoError(t, err, v.Bytes)
			if !result.Context.Clock.Covers(seen.Clock) {
				t.Errorf("%s: the context of the answer does not cover that of the write", v.Bytes)
			}
			if v.Delete {
				allShow(t, c, key)
			} else {
				allShow(t, c, key, `{"a":1}`)
			}
		}
	})
}

// Deletes free space, so they succeed even on full disks.
func TestDocumentsAreDeletedOnFullDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 3)
		defer c.close()
		mustWrite(t, c.nodes[c.ids[0]], key, object(`{"a":1}`), WriteOptions{W: request.All})
		for _, n := range c.nodes {
			n.store.set(func() { n.store.fullErr = errors.New("full") })
		}
		mustWrite(t, c.nodes[c.ids[0]], key, request.Value{Delete: true}, WriteOptions{W: request.All})
		allShow(t, c, key)
	})
}

func TestPatchCannotGrowAValueBeyondTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		merging, document := newMerging(t, 3)
		defer merging.close()
		linearizable, register := newLinear(t, 3)
		defer linearizable.close()
		for c, key := range map[*cluster]ring.Key{merging: document, linearizable: register} {
			n := c.owners(key)[0]
			n.coordinator.config.MaxValue = len(`{"a":"12345","b":"12345"}`)
			mustWrite(t, n, key, patch(`{"a":"12345"}`), WriteOptions{})
			mustWrite(t, n, key, patch(`{"b":"12345"}`), WriteOptions{})
			_, err := n.coordinator.Put(t.Context(), key, patch(`{"b":"123456"}`), WriteOptions{})
			errorOf(t, err, api.CodeTooLarge)

			n.coordinator.config.MaxValue = 10
			mustWrite(t, n, key, patch(`{"b":null}`), WriteOptions{})
			allShow(t, c, key, `{"a":"12345"}`)
		}
	})
}

// A replica that has missed a document, or has garbage collected it, coordinates a write after the
// document has expired.
func TestExpiredDocumentIsNotRevivedByAConcurrentWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newMerging(t, 3)
		defer c.close()
		owners := c.owners(key)
		c.set(func() { c.down[owners[0].id] = true })
		session := patch(`{"user":"ann"}`)
		session.TTL = time.Minute
		mustWrite(t, owners[1], key, session, WriteOptions{})
		time.Sleep(2 * time.Minute)
		c.set(func() { clear(c.down) })

		mustWrite(t, owners[0], key, patch(`{"a":1}`), WriteOptions{W: 1})
		time.Sleep(time.Second)
		allShow(t, c, key, `{"a":1}`)
		mustWrite(t, owners[1], key, patch(`{"b":1}`), WriteOptions{})
		allShow(t, c, key, `{"a":1,"b":1}`)
	})
}

// The read before a write need not include the coordinator's own replica, on which the write builds too.
func TestExpiredDocumentIsNotRevivedByItsOnlyReplica(t *testing.T) {
	for _, name := range []string{"missing", "recreated"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, key := newMerging(t, 3)
				defer c.close()
				owners := c.owners(key)
				c.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{dropRequest: true} })
				session := patch(`{"user":"ann"}`)
				session.TTL = time.Minute
				mustWrite(t, owners[0], key, session, WriteOptions{W: 1})
				time.Sleep(2 * time.Minute)
				c.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{} })
				if name == "recreated" {
					mustWrite(t, owners[1], key, patch(`{"n":0}`), WriteOptions{W: 1})
					time.Sleep(time.Second)
				}

				slow := owners[0].store
				slow.set(func() {
					slow.cold = true
					slow.stuck = time.Now().Add(time.Second)
				})
				extension := patch(`{"n":1}`)
				extension.TTL = time.Hour
				mustWrite(t, owners[0], key, extension, WriteOptions{})
				allShow(t, c, key, `{"n":1}`)
			})
		})
	}
}
