package quorum

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// loseDisks wipes the disk of one owner after another. Each recovers the data of all others, and
// then regains its votes. It takes part in ballots again under the next ring version, which the
// nodes adopt one by one.
func (s *registerStorm) loseDisks(t *testing.T, over chan struct{}) {
	pause := func(most int) bool {
		select {
		case <-over:
			return false
		case <-time.After(time.Duration(s.intN(most)) * time.Millisecond):
			return true
		}
	}
	for pause(300) {
		lost := s.nodes[s.ids[s.intN(len(s.ids))]]
		groups := map[ring.ReplicaGroup]bool{}
		for p := range s.layout.Partitions() {
			groups[ring.ReplicaGroup{Partition: p, N: 3}] = true
		}
		s.logger.Info("lost its disk", "on", lost.name())
		s.set(func() { s.down[lost.id] = true })
		lost.serving().Close()
		from := &atomic.Uint64{}
		from.Store(math.MaxUint64)
		lost.store.set(func() {
			clear(lost.store.objects)
			clear(lost.store.promises)
			lost.store.silent = groups
		})
		s.set(func() {
			lost.start(Config{PromisesFrom: from.Load})
			s.down[lost.id] = false
		})
		pause(30)
		for _, id := range s.ids {
			other := s.nodes[id]
			var objects map[ring.Key][]byte
			other.store.set(func() { objects = maps.Clone(other.store.objects) })
			for key, object := range objects {
				if other == lost || !slices.Contains(s.owners(key)[:3], lost) {
					continue
				}
				assert.NoError(t, lost.store.Merge(key, object))
			}
		}
		now := lost.membership.Layout()
		from.Store(now.Version() + 1)
		lost.store.set(func() { lost.store.silent = map[ring.ReplicaGroup]bool{} })
		pause(100)
		next, err := now.BumpVersion()
		if err != nil {
			t.Error(err)
			return
		}
		for _, id := range s.ids {
			s.adopt(next, s.nodes[id])
			pause(10)
		}
	}
}

// A leader does not count its own replica while it may have lost its promises.
func TestForgottenPromiseOfLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		mustWrite(t, owners[0], key, text("one"), WriteOptions{})
		owners[0].promisesFrom.Store(99)
		c.setFates(func(from, to ring.NodeID, class string) (f fate) {
			f.dropRequest = class == "write" && (to == owners[2].id || from == owners[2].id)
			return f
		})
		owners[2].store.set(func() { owners[2].store.mergeErr = errors.New("no vote for what it forwards") })
		time.Sleep(2 * confirmationTime)
		for i, n := range owners {
			_, err := n.coordinator.Put(t.Context(), key, text("two"), WriteOptions{})
			if err == nil {
				t.Errorf("through owner %d: one other owner was enough", i)
			}
		}
	})
}

// An owner makes a promise, loses its disk, and recovers a version that another leader had proposed
// before. That version must not count as a vote, or a value that a read has returned could be lost.
func TestForgottenPromiseOfReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		first, second, third := owners[0], owners[1], owners[2]
		one := mustWrite(t, first, key, text("one"), WriteOptions{})
		time.Sleep(100 * time.Millisecond) // all have it

		c.setFates(func(ring.NodeID, ring.NodeID, string) fate {
			return fate{dropRequest: true}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := first.coordinator.Put(ctx, key, text("two"), WriteOptions{})
		errorOf(t, err, api.CodeQuorumTimeout)

		// the second owner learns late of the promise that the third one makes
		c.setFates(func(from, to ring.NodeID, class string) (f fate) {
			f.dropRequest = class == "prepare" && to == first.id
			if to == third.id {
				f.back = 3 * time.Second
			}
			return f
		})
		var writing sync.WaitGroup
		options := WriteOptions{Context: new(vclock.RevisionContext(one.Context.Time))}
		target, e := second.coordinator.writeTarget(key, options)
		if e != nil {
			t.Fatal(e)
		}
		writing.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			p := writePlan{target, linearizableProtocol{}, roleLastResort, text("three"), options, anyBallot}
			_, e = second.coordinator.coordinate(ctx, &p)
		})
		time.Sleep(time.Second)
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			return fate{dropRequest: to == second.id}
		})
		third.store.set(func() {
			clear(third.store.objects)
			clear(third.store.promises)
			third.promisesFrom.Store(99)
		})
		require.NoError(t, third.store.Merge(key, first.store.objects[key]))
		read, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		got, err := first.coordinator.Get(read, key, ReadOptions{})
		c.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{} })
		writing.Wait()
		if err == nil && e == nil {
			t.Errorf("a read has shown %q, and then a write has replaced %q", values(got.Object), "one")
		}
	})
}

// Like a read, a page of a key group does not depend on the replica of an owner that may have lost
// its promises.
func TestForgottenPromiseOfPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		settings := grouped
		settings.Linearizable = true
		c, _ := newClusterWith(t, 3, "locks", settings)
		defer c.close()
		key := settings.PlaceKey(c.layout, "locks", "room/1")
		owners := c.owners(key)
		mustWrite(t, owners[0], key, text("one"), WriteOptions{})
		time.Sleep(100 * time.Millisecond) // all have it
		owners[2].promisesFrom.Store(99)
		c.set(func() { c.down[owners[1].id] = true })
		page, err := owners[0].coordinator.List(t.Context(), "locks", ListOptions{Prefix: "room/", Limit: 10, Values: true})
		if err == nil {
			t.Errorf("one vote was enough for %q", page.Keys)
		}
	})
}

// An owner promises a ballot to another node, and loses its vote while it writes the key itself. It
// must not count its own replica then, or both writes would succeed as the first one.
func TestLeaderLosesItsVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		first, second, third := owners[0], owners[1], owners[2]
		one := mustWrite(t, first, key, text("one"), WriteOptions{})
		time.Sleep(2 * confirmationTime) // it asks for promises again
		c.setFates(func(from, to ring.NodeID, class string) (f fate) {
			switch {
			case from == first.id && to == second.id && class == "prepare":
				f.back = time.Second
			case from == third.id && to == second.id && class == "write":
				f.delay = 3 * time.Second
			case from == third.id && to == first.id && class == "prepare":
			default:
				f.dropRequest = from != first.id || to != second.id
			}
			return f
		})
		done := 0
		var writing sync.WaitGroup
		change := func(n *memNode, value string) {
			options := WriteOptions{Context: new(vclock.RevisionContext(one.Context.Time))}
			target, e := n.coordinator.writeTarget(key, options)
			if e != nil {
				t.Error(e)
				return
			}
			writing.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				p := writePlan{target, linearizableProtocol{}, roleLastResort, text(value), options, anyBallot}
				_, e := n.coordinator.coordinate(ctx, &p)
				first.store.set(func() {
					if e == nil {
						done++
					}
				})
			})
		}
		change(first, "two")
		time.Sleep(100 * time.Millisecond)
		change(third, "three")
		time.Sleep(400 * time.Millisecond)
		group := ring.ReplicaGroup{Partition: c.layout.Partition(key.Token), N: 3}
		first.store.set(func() { first.store.silent[group] = true })
		writing.Wait()
		assert.Equal(t, 1, done, "successful changes of the same revision")
	})
}

func TestWaivedVersionIsNoVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		mustWrite(t, owners[0], key, text("one"), WriteOptions{})
		time.Sleep(100 * time.Millisecond) // all have it
		owner := owners[2]
		stored, _, err := owner.store.Get(key)
		require.NoError(t, err)

		for _, waived := range []uint64{0, 1 << 63} {
			owner.store.waived.Store(waived)
			wantVote := waived == 0
			acceptor := owner.coordinator.Replica()
			if _, _, err := acceptor.TryRead(owners[0].id, c.layout.Version(), key, true); (err == nil) != wantVote {
				t.Errorf("read: got error %v, want a vote: %t", err, wantVote)
			}
			acceptor.Write(owners[0].id, c.layout.Version(), key, stored, false, true, func(_ bool, err error) {
				if (err == nil) != wantVote {
					t.Errorf("read repair: got error %v, want a vote: %t", err, wantVote)
				}
			})
		}
	})
}
