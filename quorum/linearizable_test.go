package quorum

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// newLinear returns a cluster in which the bucket of key is linearizable.
func newLinear(t *testing.T, n int) (*cluster, ring.Key) {
	t.Helper()
	b := request.DefaultBucket
	b.Linearizable = true
	return newClusterWith(t, n, "locks", b)
}

// named returns an idempotency key.
func named(t *testing.T, text string) register.ID {
	t.Helper()
	id, err := register.ParseID(text)
	require.NoError(t, err)
	return id
}

// TestRegister makes each kind of change through any node, and reads it through all.
func TestRegister(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 4)
		defer c.close()
		step := 0
		put := func(v request.Value, o WriteOptions, want api.Code) WriteResult {
			t.Helper()
			step++
			result, err := c.node(1+step%4).coordinator.Put(t.Context(), key, v, o)
			var e *request.Error
			if want == "" {
				require.NoError(t, err, "write of %s", v.Bytes)
			} else {
				require.ErrorAs(t, err, &e, "write of %s", v.Bytes)
				require.Equal(t, want, e.Code, "write of %s: %v", v.Bytes, err)
			}
			return result
		}
		match := func(at uint64) WriteOptions {
			return WriteOptions{Context: new(vclock.RevisionContext(at))}
		}
		create := WriteOptions{EmptyContext: true}
		put(object(`{"a":1}`), match(7), api.CodePreconditionFailed)
		first := put(object(`{"a":1}`), create, "")
		put(object(`{"a":2}`), create, api.CodePreconditionFailed)
		allShow(t, c, key, `{"a":1}`)
		second := put(patch(`{"a":{"$add":5}}`), match(first.Context.Time), "")
		put(patch(`{"a":{"$add":5}}`), match(first.Context.Time), api.CodePreconditionFailed)
		allShow(t, c, key, `{"a":6}`)
		if second.Context.Time <= first.Context.Time {
			t.Errorf("second revision: got %d, want more than %d", second.Context.Time, first.Context.Time)
		}
		put(patch(`{"a":{"$add":"x"}}`), WriteOptions{}, api.CodeInvalidArgument)
		once := WriteOptions{ID: named(t, "web3/019b0000-0000-7000-8000-000000000001")}
		third := put(patch(`{"a":{"$add":1}}`), once, "")
		again := put(patch(`{"a":{"$add":1}}`), once, "")
		assert.True(t, again.Replayed, "repeated")
		assert.Equal(t, third.Context.Time, again.Context.Time, "repeated")
		allShow(t, c, key, `{"a":7}`)
		put(request.Value{Delete: true}, match(first.Context.Time), api.CodePreconditionFailed)
		gone := match(put(request.Value{Delete: true}, match(third.Context.Time), "").Context.Time)
		allShow(t, c, key)
		put(object(`{"a":1}`), gone, "") // recreate it with the revision of the delete
		put(object(`{"a":2}`), gone, api.CodePreconditionFailed)
		put(request.Value{Delete: true}, WriteOptions{}, "")
		put(request.Value{ContentType: vclock.TypeText, Bytes: []byte("x"), TTL: time.Minute}, create, "")
		put(patch(`{"a":1}`), WriteOptions{}, api.CodeConflict)
		allShow(t, c, key, "x")
		put(patch(`{}`), WriteOptions{}, api.CodeConflict)
		time.Sleep(time.Minute)
		allShow(t, c, key)
		put(object(`{}`), WriteOptions{W: 1}, api.CodeInvalidArgument)
	})
}

// TestRefusalSaysWhy checks the errors of writes that are rejected because of the key's current
// value.
func TestRefusalSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		text := request.Value{ContentType: vclock.TypeText, Bytes: []byte("x")}
		seven := WriteOptions{Context: new(vclock.RevisionContext(7))}
		for _, test := range []struct {
			value   request.Value
			options WriteOptions
			want    string // "" = it is done
		}{
			{text, seven, "the key does not exist"},
			{text, WriteOptions{EmptyContext: true}, ""},
			{text, WriteOptions{EmptyContext: true}, "the key exists:"},
			{text, seven, "the key has changed since that revision"},
			{patch(`{"a":1}`), WriteOptions{}, "with PUT"},
		} {
			_, err := c.node(1).coordinator.Put(t.Context(), key, test.value, test.options)
			if test.want == "" {
				assert.NoError(t, err)
			} else {
				assert.ErrorContains(t, err, test.want)
			}
		}
	})
}

// When the leader dies, writes continue at once through any node.
func TestLeaderDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 4)
		defer c.close()
		mustWrite(t, c.node(1), key, object(`{"a":0}`), WriteOptions{})
		holder := c.owners(key)[0]
		c.set(func() { c.down[holder.id] = true })
		began := time.Now()
		for i, id := range c.ids {
			if n := c.nodes[id]; n != holder {
				mustWrite(t, n, key, patch(`{"a":{"$add":1}}`), WriteOptions{})
				assert.LessOrEqual(t, time.Since(began), time.Second, "duration of write %d", i)
			}
		}
		c.set(func() { c.down[holder.id] = false })
		time.Sleep(time.Minute)
		mustWrite(t, holder, key, patch(`{"a":{"$add":1}}`), WriteOptions{})
		allShow(t, c, key, `{"a":4}`)
	})
}

// A leader whose disk stalls leaves its own clients' writes to another owner.
func TestLeaderDiskStalls(t *testing.T) {
	for name, regions := range map[string][]string{"one region": {"", "", ""}, "three regions": {"ap", "eu", "us"}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				defer c.close()
				members := slices.Clone(c.layout.Members())
				for i := range members {
					members[i].Region = regions[i]
				}
				var err error
				c.layout, err = ring.NewLayout("test", 16, members)
				require.NoError(t, err)
				c.adopt(c.layout)
				settings := request.DefaultBucket
				settings.Linearizable = true
				require.NoError(t, c.node(1).buckets.Set(t.Context(), "locks", settings))
				key := ring.NewKey("locks", "k")

				first := mustWrite(t, c.node(1), key, object(`{"a":0}`), WriteOptions{})
				index := slices.IndexFunc(members, func(m ring.Member) bool { return m.Name == first.Receipt.Coordinator })
				leader := c.nodes[members[index].ID]
				leader.store.set(func() {
					leader.store.cold = true
					leader.store.stuck = time.Now().Add(time.Minute)
				})
				mustWrite(t, leader, key, patch(`{"a":{"$add":1}}`), WriteOptions{})
				time.Sleep(2 * time.Minute)
				allShow(t, c, key, `{"a":1}`)
			})
		})
	}
}

// No write counts on an owner that may have lost its promises.
func TestRegisterNeedsPromises(t *testing.T) {
	for name, forget := range map[string]func(n *memNode, g ring.ReplicaGroup){
		"it has no vote": func(n *memNode, g ring.ReplicaGroup) { n.store.silent[g] = true },
		"it waits for the next ring": func(n *memNode, _ ring.ReplicaGroup) {
			n.promisesFrom.Store(99)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, key := newLinear(t, 3)
				defer c.close()
				owners := c.owners(key)
				mustWrite(t, owners[0], key, text("one"), WriteOptions{})
				time.Sleep(100 * time.Millisecond) // all have it
				group := ring.ReplicaGroup{Partition: c.layout.Partition(key.Token), N: 3}
				owners[1].store.set(func() { forget(owners[1], group) })
				c.set(func() { c.down[owners[2].id] = true })
				_, err := owners[0].coordinator.Put(t.Context(), key, text("two"), WriteOptions{})
				var e *request.Error
				require.ErrorAs(t, err, &e, "the only other owner does not count")
				assert.Contains(t, []api.Code{api.CodeQuorumUnavailable, api.CodeQuorumTimeout}, e.Code, "the only other owner does not count")
			})
		})
	}
}

// A write that began before its bucket became linearizable is not applied.
func TestBlindWriteAfterBucketBecameLinear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newCluster(t, 3), ring.NewKey("locks", "k")
		defer c.close()
		owner := c.owners(key)[0].coordinator
		target, e := owner.writeTarget(key, WriteOptions{})
		if e != nil {
			t.Fatal(e)
		}
		b := request.DefaultBucket
		b.Linearizable = true
		require.NoError(t, c.node(1).buckets.Set(t.Context(), key.Bucket, b))
		mustWrite(t, c.node(1), ring.NewKey(key.Bucket, "other"), text("v"), WriteOptions{})
		_, e = owner.coordinate(t.Context(), &writePlan{target: target, protocol: protocolFor(&target.bucket), value: text("late")})
		require.NotNil(t, e, "blind write")
		assert.Equal(t, api.NotApplied, e.Outcome, "blind write")
		allShow(t, c, key)
	})
}

// A linearizable write that gets no memory fails as not applied.
func TestNoMemoryForRegister(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		node := c.owners(key)[0]
		defer exhaust(node.memory().Coordinator)()
		_, err := node.coordinator.Put(t.Context(), key, text(strings.Repeat("x", 100_000)), WriteOptions{})
		assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeOverloaded).Outcome)
		allShow(t, c, key)
	})
}

// A read may turn to the leader under other bucket settings than its barrier is coordinated with.
func TestBarrierDeletesNothingInOtherBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		mustWrite(t, c.node(1), key, text("v"), WriteOptions{})

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, e := c.node(1).coordinator.linearizable.readThroughLeader(ctx, key, time.Time{})
		allShow(t, c, key, "v")
		require.NotNil(t, e)
		assert.Contains(t, e.Detail, "the bucket is not linearizable")
	})
}
