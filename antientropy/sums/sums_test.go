package sums

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// region is a cluster of real stores.
type region struct {
	layout *ring.Layout
	nodes  map[ring.NodeID]*owner
	now    time.Time
}

type owner struct {
	*region
	id    ring.NodeID
	store *storage.Store
	sums  *Cluster
	down  bool
}

var errDown = errors.New("it is down")

func (o *owner) Self() ring.NodeID          { return o.id }
func (o *owner) Layout() *ring.Layout       { return o.layout }
func (o *owner) Alive(id ring.NodeID) bool  { return true }
func (o *owner) replicas(bucket string) int { n, _ := strconv.Atoi(bucket); return n }

func (o *owner) Ask(
	ctx context.Context, to ring.NodeID, _ uint64, _ string, question []byte,
) ([]byte, error) {
	if o.nodes[to].down {
		return nil, errDown
	}
	return o.nodes[to].sums.Handle(ctx, question)
}

func newRegion(t *testing.T, partitions, nodes int) *region {
	t.Helper()
	r := &region{nodes: map[ring.NodeID]*owner{}, now: time.Now()}
	var members []ring.Member
	for i := range nodes {
		id := ring.NodeID(fmt.Sprintf("%032x", i+1))
		members = append(members, ring.Member{ID: id, Name: fmt.Sprint("n", i+1), Weight: 1})
		o := &owner{region: r, id: id}
		var err error
		if o.store, err = storage.Open(storage.Config{
			Dir: t.TempDir(), Backend: memdisk.New(), WriteBuffer: 1 << 20, CacheBytes: -1,
			Reserve: 1, Replicas: o.replicas, Now: func() time.Time { return r.now },
		}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := o.store.Close(); err != nil {
				t.Error(err)
			}
		})
		if err := o.store.SetPartitions(partitions); err != nil {
			t.Fatal(err)
		}
		now := func() uint64 { return uint64(r.now.UnixNano()) }
		o.sums = New(Config{
			Store: o.store, Peers: o, Membership: o, Now: now, Rest: func() {},
			Counts: func() []int { return []int{1, 3} },
			Shown:  func(o vclock.Object) vclock.Object { return o },
		})
		r.nodes[id] = o
	}
	var err error
	if r.layout, err = ring.NewLayout("test", partitions, members); err != nil {
		t.Fatal(err)
	}
	return r
}

// put writes a key as one of its owners does, and has some of the others miss that. No value is a
// delete.
func (r *region) put(t *testing.T, key ring.Key, value string, expiry uint64, missed int) {
	t.Helper()
	n, _ := strconv.Atoi(key.Bucket)
	partition := int(key.Token / (1 << 63 / uint64(r.layout.Partitions()) * 2))
	owners := r.layout.Owners(partition, n)
	first := r.nodes[owners[0]]
	s := vclock.Sibling{Tombstone: value == ""}
	if value != "" {
		s = vclock.Sibling{ContentType: vclock.TypeText, Value: []byte(value), Expiry: expiry}
	}
	object, _, err := first.store.Update(key,
		func(old vclock.Object, after uint64) (vclock.Object, error) {
			s.Time = max(uint64(r.now.UnixNano()), old.MaxTime()+1, after+1)
			next, _ := old.Put(first.store.Incarnation(), old.Clock, s)
			return next, nil
		})
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range owners[1 : len(owners)-missed] {
		if err := r.nodes[id].store.Merge(key, object); err != nil {
			t.Fatal(err)
		}
	}
}

// sums asks some node.
func (r *region) sums(t *testing.T, name string) *api.Sums {
	t.Helper()
	for _, o := range r.nodes {
		if o.down {
			continue
		}
		s, err := o.sums.Range(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	return nil
}

// differ returns the keys that a comparison of two clusters finds.
func differ(t *testing.T, a, b *region) (keys []string) {
	t.Helper()
	apart := func(name string) (parts []string) {
		x, y := a.sums(t, name).Parts, b.sums(t, name).Parts
		for i := range x {
			if x[i] != y[i] || x[i] == api.Unsettled {
				parts = append(parts, fmt.Sprintf("%s%02x", name, i))
			}
		}
		return parts
	}
	for _, part := range apart("") {
		for _, leaves := range apart(part) {
			found := map[string]string{}
			for i, r := range []*region{a, b} {
				for _, k := range r.sums(t, leaves).Keys {
					found[k.Bucket+string(k.Key)] += fmt.Sprint(i, k.Sum[:1], k.Sum)
				}
			}
			for name, sums := range found {
				if len(sums) != 2*18 || sums[1:18] != sums[19:] {
					keys = append(keys, name)
				}
			}
		}
	}
	slices.Sort(keys)
	return keys
}

func want(t *testing.T, when string, got []string, want ...string) {
	t.Helper()
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("%s: %d keys differ: %q, want %q", when, len(got), got[:min(len(got), 9)], want)
	}
}

// Two clusters of different sizes have equal sums if they show the same, whatever has happened to
// their keys, and each change of a key is found.
func TestSumsOfRealStores(t *testing.T) {
	a, b := newRegion(t, 16, 3), newRegion(t, 256, 4)
	random := rand.New(rand.NewPCG(1, 1))
	var keys []ring.Key
	for i := range 400 {
		keys = append(keys, ring.NewKey([]string{"1", "3"}[i%2], fmt.Sprint("k", i)))
	}
	for _, key := range keys {
		for range random.IntN(3) {
			a.put(t, key, "old", 0, 0)
		}
		if random.IntN(4) > 0 {
			a.put(t, key, "v"+key.Name, 0, 0)
			b.put(t, key, "v"+key.Name, 0, 0)
		} else { // a tombstone here, and nothing there
			a.put(t, key, "", 0, 0)
		}
	}
	want(t, "the same", differ(t, a, b))
	changes := effort.Pick(2, 20)
	for range changes {
		key, r := keys[random.IntN(len(keys))], []*region{a, b}[random.IntN(2)]
		name := key.Bucket + key.Name
		r.put(t, key, "other", 0, 0)
		want(t, "changed", differ(t, a, b), name)
		a.put(t, key, "again", 0, 0)
		b.put(t, key, "again", 0, 0)
		want(t, "changed there too", differ(t, a, b))
	}
	key := keys[1] // with three owners
	for missed := range 2 {
		a.put(t, key, fmt.Sprint("new", missed), 0, missed+1)
		if got := differ(t, a, b); len(got) != 1 {
			t.Errorf("%d owners have missed a change: %q differ", missed+1, got)
		}
	}
	a.put(t, key, "whole", 0, 0)
	b.put(t, key, "whole", 0, 0)

	end := a.now.Add(time.Minute)
	a.put(t, key, "short", uint64(end.UnixNano()), 0)
	b.put(t, key, "short", uint64(end.UnixNano()), 0)
	want(t, "both will expire", differ(t, a, b))
	b.put(t, key, "short", 0, 0)
	want(t, "only one will", differ(t, a, b), key.Bucket+key.Name)
	b.put(t, key, "", 0, 0)
	want(t, "only one has not", differ(t, a, b), key.Bucket+key.Name)
	a.now, b.now = end, end
	want(t, "it has expired", differ(t, a, b))
	if !slices.Equal(a.sums(t, "").Parts, b.sums(t, "").Parts) {
		t.Error("the sums still have what has expired")
	}
	a.now, b.now = end.Add(-30*time.Second), end.Add(-30*time.Second)
	want(t, "both clocks were ahead", differ(t, a, b), key.Bucket+key.Name)
}

// without is a store that has no vote in one partition.
type without struct {
	*storage.Store
	partition int
}

func (w without) Votes(c ring.ReplicaGroup) bool { return c.Partition != w.partition }

// Nodes that have lost data of some groups still answer for the others.
func TestSumsWithoutSomeVotes(t *testing.T) {
	r := newRegion(t, 16, 3)
	for i, m := range r.layout.Members() {
		o := r.nodes[m.ID]
		o.sums.Counts = func() []int { return []int{3} }
		o.sums.local.store = without{o.store, i}
	}
	r.put(t, ring.NewKey("3", "k"), "v", 0, 0)
	if parts := r.sums(t, "").Parts; strings.Join(parts, "") == "" {
		t.Error("the key is not among the sums")
	}
	for _, o := range r.nodes {
		o.sums.local.store = without{o.store, 0}
	}
	for _, o := range r.nodes {
		if _, err := o.sums.Range(t.Context(), ""); !errors.Is(err, ErrUnavailable) ||
			!strings.Contains(err.Error(), "lost data") {
			t.Errorf("nobody has a vote, and the error is %v", err)
		}
	}
}

// Keys are listed as long as there is room for them in the answer.
func TestTooManyKeys(t *testing.T) {
	r := newRegion(t, 2, 1)
	for i := range 20 {
		r.put(t, ring.NewKey("1", fmt.Sprint("k", i)), "v", 0, 0)
	}
	for _, o := range r.nodes {
		list := func(room int) (keys []keySum, left int, err error) {
			keys, err = o.sums.local.keys(t.Context(), ring.ReplicaGroup{N: 1}, 0, ring.Leaves/2,
				&room)
			return keys, room, err
		}
		all, left, err := list(maxListed)
		if err != nil || len(all) == 0 {
			t.Fatalf("got %d keys, %v", len(all), err)
		}
		if again, _, err := list(maxListed - left); err != nil || len(again) != len(all) {
			t.Errorf("just enough room: got %d keys, %v", len(again), err)
		}
		if _, _, err := list(maxListed - left - 1); err == nil {
			t.Error("without room, there is no error")
		}
	}
}

// The keys of one of the smallest ranges are always told: there is no other way to compare them.
func TestKeysCloseTogether(t *testing.T) {
	r := newRegion(t, 2, 1)
	long := strings.Repeat("x", 1000)
	const keys = maxListed/1000 + 1
	for i := range keys {
		r.put(t, ring.NewKey("1", fmt.Sprint(long, i)).In(0xa703, ring.MaxPartitions), "v", 0, 0)
	}
	if got := len(r.sums(t, "a703").Keys); got != keys {
		t.Errorf("got %d keys, want %d", got, keys)
	}
	for _, o := range r.nodes {
		if _, err := o.sums.Range(t.Context(), "a7*"); !errors.Is(err, ErrUnavailable) {
			t.Errorf("a larger range with as many keys: got %v", err)
		}
	}
}

// A majority of the owners decides, whoever is asked, and what they have not changed is not read
// again.
func TestSumsAskAMajority(t *testing.T) {
	r := newRegion(t, 16, 3)
	key := ring.NewKey("3", "k")
	r.put(t, key, "v", 0, 0)
	before := r.sums(t, "").Parts
	r.put(t, key, "w", 0, 2) // no majority has it; any of them may or may not show it
	for _, o := range r.nodes {
		s, err := o.sums.Range(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		if part := s.Parts[key.Token>>56]; part != api.Unsettled && part != before[key.Token>>56] {
			t.Errorf("the sum is %q, %q before", part, before[key.Token>>56])
		}
	}
	r.put(t, key, "x", 0, 1)
	for _, o := range r.nodes { // one of them has missed it
		s, err := o.sums.Range(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		if part := s.Parts[key.Token>>56]; part == before[key.Token>>56] {
			t.Error("the sum lacks what a majority has")
		}
	}
	first := r.nodes[r.layout.Members()[0].ID]
	for _, name := range []string{"x", "0", "000", "00000", "FF"} {
		if _, err := first.sums.Range(t.Context(), name); !errors.Is(err, ErrRange) {
			t.Errorf("range %q: %v", name, err)
		}
	}
	for _, m := range r.layout.Members()[1:] {
		r.nodes[m.ID].down = true
	}
	if _, err := first.sums.Range(t.Context(), ""); !errors.Is(err, ErrUnavailable) {
		t.Errorf("without a majority: %v", err)
	}
}
