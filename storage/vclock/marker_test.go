package vclock

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// Two clusters see the same writes and merges, but only the replicas of one shrink, each whenever it likes.
func TestShrinkingChangesNothingForReaders(t *testing.T) {
	const (
		replicas = 3
		now      = 1000 * overlapWindow
	)
	rapid.Check(t, func(t *rapid.T) {
		var plain, shrinking [replicas]Object
		anyReplica := rapid.IntRange(0, replicas-1)
		resolve := func(o Object) Object { return o }
		if rapid.Bool().Draw(t, "lww") {
			resolve = Object.KeepNewestSibling
		}
		var timestamp uint64

		t.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				timestamp += rapid.SampledFrom([]uint64{1, 2 * overlapWindow}).Draw(t, "delay")
				version := Sibling{Time: timestamp, Tombstone: rapid.IntRange(0, 4).Draw(t, "kind") == 4}
				if !version.Tombstone {
					version.ContentType = TypeText
					version.Value = []byte("v")
					version.Expiry = rapid.SampledFrom([]uint64{now - 1, now, now + 1, 0}).Draw(t, "expiry")
					version.Precedence = rapid.SampledFrom([]Precedence{Normal, Weak, BesideWeak, WeakToDeletes}).Draw(t, "precedence")
				}
				i := anyReplica.Draw(t, "coordinator")
				seen := plain[anyReplica.Draw(t, "context")].Clock
				for _, object := range []*Object{&plain[i], &shrinking[i]} {
					written, _ := object.Put(Actor(i+1), seen, version)
					*object = resolve(written)
				}
			},
			"shrink": func(t *rapid.T) {
				i := anyReplica.Draw(t, "replica")
				shrinking[i], _ = shrinking[i].ShrinkExpired(rapid.Uint64Range(now-1, now).Draw(t, "cutoff"))
			},
			"merge": func(t *rapid.T) {
				to := anyReplica.Draw(t, "to")
				from := anyReplica.Draw(t, "from")
				plain[to] = resolve(MergeObjects(plain[to], plain[from]))
				shrinking[to] = resolve(MergeObjects(shrinking[to], shrinking[from]))
			},
			"": func(t *rapid.T) {
				for i := range replicas {
					require.Equal(t, readableAt(plain[i], now), readableAt(shrinking[i], now), "values")
					want, _ := plain[i].CollectableAt()
					got, _ := shrinking[i].CollectableAt()
					require.Equal(t, want, got, "time of garbage collection")
					_, err := DecodeObject(AppendObject(nil, shrinking[i]))
					require.NoError(t, err)
				}
				forward := MergeObjects(MergeObjects(shrinking[0], shrinking[1]), shrinking[2])
				backward := MergeObjects(MergeObjects(shrinking[2], shrinking[1]), shrinking[0])
				require.Equal(t, AppendObject(nil, forward), AppendObject(nil, backward), "merges in different orders")
			},
		})
	})
}

func readableAt(o Object, now uint64) []Sibling {
	siblings := append([]Sibling{}, o.HideOverruled().Siblings...)
	return slices.DeleteFunc(siblings, func(s Sibling) bool { return s.Tombstone || s.Expired(now) })
}

func TestMarkerReplacesItsValue(t *testing.T) {
	value, _ := Object{}.Put(1, Clock{}, Sibling{Time: 1, Expiry: 5, Value: []byte("v")})
	marker, changed := value.ShrinkExpired(5)
	require.True(t, changed)
	assert.Equal(t, "v", string(value.Siblings[0].Value), "the original")
	assert.Equal(t, marker, MergeObjects(value, marker))
	assert.Equal(t, marker, MergeObjects(marker, value))

	withSibling, _ := value.Put(2, Clock{}, Sibling{Time: 2, Value: []byte("w")})
	want := []Sibling{withSibling.Siblings[0], marker.Siblings[0]}
	assert.Equal(t, want, MergeObjects(withSibling, marker).Siblings)
	assert.Equal(t, want, MergeObjects(marker, withSibling).Siblings)
}

func TestMarkerDoesNotOverruleARestoredValue(t *testing.T) {
	object, _ := Object{}.Put(1, Clock{}, Sibling{Time: 1, Precedence: Weak, Value: []byte("restored")})
	object, _ = object.Put(2, Clock{}, Sibling{Time: 2 * overlapWindow, Expiry: 3 * overlapWindow, Value: []byte("v")})
	object, _ = object.ShrinkExpired(3 * overlapWindow)
	assert.Len(t, readableAt(object, 3*overlapWindow), 1)
}

func TestRegistersAndDocumentsAreNotShrunk(t *testing.T) {
	register, _ := Object{}.Put(Register, Clock{}, Sibling{Time: 1, Expiry: 5, Value: []byte("v")})
	document, _ := Object{}.Put(1, Clock{}, Sibling{Time: 1, Expiry: 5, ContentType: TypeDocument, Value: []byte("v")})
	for _, object := range []Object{register, document} {
		got, _ := object.ShrinkExpired(10)
		assert.Equal(t, object, got)
	}
}
