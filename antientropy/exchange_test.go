package antientropy

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

func TestExchangeOfEqualNodesIsRootsOnly(t *testing.T) {
	nodes := newNodes(t, 256, 3, nil)
	everywhere(t, nodes, 5000)
	result := mustExchange(t, nodes[0], nodes[1])
	require.Empty(t, unequal(result))
	require.Len(t, result.Groups, 256)
	assert.Equal(t, 1, result.Messages)
	assert.Equal(t, 1, nodes[0].network.messages)
	assert.Equal(t, 1, nodes[0].network.kinds[rpc.RepairRoots])
	assert.LessOrEqual(t, int(result.Bytes), 256*13+512, "only roots should be sent")
	assert.Equal(t, nodes[0].network.bytes, int(result.Bytes))
	if result.Read+result.Sent+result.Received+int64(result.Different) != 0 {
		t.Errorf("progress: got %+v, want nothing read, sent, received or different", result.RepairProgress)
	}
}

func TestExchangeMovesWhatDiffers(t *testing.T) {
	for _, partitions := range []int{1, 2, 256, 4096, 65536} {
		t.Run(fmt.Sprint(partitions), func(t *testing.T) {
			nodes := newNodes(t, partitions, 3, nil)
			a, b := nodes[0], nodes[1]
			everywhere(t, nodes[:2], 2000)
			for i := range 30 {
				a.write(testKey(i), "newer on a")
				b.write(testKey(100+i), "newer on b")
				a.write(testKey(200+i), "concurrent a")
				b.write(testKey(200+i), "concurrent b")
				a.write(testKey(10000+i), "only on a")
				b.write(testKey(20000+i), "only on b")
				a.remove(testKey(300 + i))
			}
			result := mustExchange(t, a, b)
			if bad := unequal(result); len(bad) > 0 {
				t.Fatalf("unequal groups: got %v, want none", bad)
			}
			sameEverywhere(t, a, b)
			assert.Equal(t, int64(120), result.Sent)
			assert.Equal(t, int64(150), result.Received)
			assert.Equal(t, result.Total, result.Partitions)
			again := mustExchange(t, b, a)
			if partitions < 65536 {
				assert.Equal(t, 1, again.Messages, "second exchange")
			}
			assert.Zero(t, again.Different, "second exchange")
		})
	}
}

// An empty node is rebuilt, whichever side initiates, with about as much traffic as there is data.
func TestExchangeFillsAnEmptyNode(t *testing.T) {
	for _, from := range []int{0, 1} {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[from], nodes[1-from]
		size := 0
		for i := range 3000 {
			size += len(a.write(testKey(i), strings.Repeat("x", 1000))) + len(testKey(i).Name)
		}
		result := mustExchange(t, nodes[0], nodes[1])
		if bad := unequal(result); len(bad) > 0 {
			t.Fatalf("unequal groups: got %v, want none", bad)
		}
		sameEverywhere(t, a, b)
		got := int(result.Bytes)
		assert.LessOrEqual(t, got, size+size/10)
	}
}

// The cost of an exchange depends on the size of the difference, not on the size of the data.
func TestExchangeCostFollowsTheDifference(t *testing.T) {
	t.Parallel()
	effort.Require(t, effort.Full)
	const keys = 20000
	for _, differing := range []int{0, 10, 100, 1000, keys} {
		t.Run(fmt.Sprint(differing), func(t *testing.T) {
			nodes := newNodes(t, 256, 3, nil)
			a, b := nodes[0], nodes[1]
			everywhere(t, nodes[:2], keys)
			for i := range differing {
				a.write(testKey(i*(keys/max(differing, 1))), "another value")
			}
			result := mustExchange(t, a, b)
			if bad := unequal(result); len(bad) > 0 {
				t.Fatalf("unequal groups: got %v, want none", bad)
			}
			sameEverywhere(t, a, b)
			// Up to two rows of 32 hashes for each object, what shares its leaf, the object itself
			// both ways.
			if got, most := result.Bytes, int64(4096+900*differing); got > most {
				t.Errorf("%d bytes, want at most %d", got, most)
			}
			if got, most := result.Messages, 5+differing/100; got > most {
				t.Errorf("%d messages, want at most %d", got, most)
			}
			if got, most := result.Read, int64(10*differing); got > most {
				t.Errorf("%d objects read, want at most %d", got, most)
			}
			if result.Sent != int64(differing) {
				t.Errorf("%d sent, want %d", result.Sent, differing)
			}
			t.Logf("%d differing: %d bytes, %d messages, %d objects read", differing, result.Bytes, result.Messages, result.Read)
		})
	}
}

// No message is much larger than a megabyte, unless a single object is. Large objects cause little
// overhead.
func TestExchangeBoundsItsMessages(t *testing.T) {
	for _, from := range []int{0, 1} {
		nodes := newNodes(t, 4, 3, nil)
		largest, total := 0, 0
		nodes[0].network.fault = func(_, _ ring.NodeID, request []byte) (time.Duration, bool,
			error,
		) {
			largest = max(largest, len(request))
			return 0, false, nil
		}
		for i := range 100 {
			total += len(nodes[from].write(testKey(i), strings.Repeat("x", 100_000)))
		}
		huge := ring.NewKey("b", "huge")
		total += len(nodes[from].write(huge, strings.Repeat("x", 3<<20)))
		result := mustExchange(t, nodes[0], nodes[1])
		if bad := unequal(result); len(bad) > 0 {
			t.Fatalf("unequal groups: got %v, want none", bad)
		}
		sameEverywhere(t, nodes[:2]...)
		assert.LessOrEqual(t, largest, 3<<20+1000, "a message of %d bytes", largest)
		assert.LessOrEqual(t, int(result.Bytes), total+total/20)
		assert.GreaterOrEqual(t, result.Messages, 11)
		assert.LessOrEqual(t, result.Messages, 30)
	}
}

// collide returns two keys with the same token. xxhash64 processes two 8-byte words here, and the
// second can cancel out the first.
func collide(i int) (a, b ring.Key) {
	const p1, p2 uint64 = 0x9E3779B185EBCA87, 0xC2B2AE3D27D4EB4F
	inverse := p2
	for range 6 {
		inverse *= 2 - p2*inverse
	}
	lane := func(acc, word uint64) uint64 { return bits.RotateLeft64(acc+word*p2, 31) * p1 }
	name := make([]byte, 70)
	for k := range name {
		name[k] = byte('a' + (i+k)%26)
	}
	other := slices.Clone(name)
	const first, second = 8 - 2, 40 - 2 // behind the bucket's name and the zero byte
	copy(other[first:], "zzzzzzzz")
	x := lane(p2, binary.LittleEndian.Uint64(name[first:]))
	y := lane(p2, binary.LittleEndian.Uint64(other[first:]))
	binary.LittleEndian.PutUint64(other[second:], binary.LittleEndian.Uint64(name[second:])+
		(x-y)*inverse)
	return ring.NewKey("b", string(name)), ring.NewKey("b", string(other))
}

func TestExchangeOfKeysWithOneToken(t *testing.T) {
	for _, budget := range []int{10, 600_000} {
		nodes := newNodes(t, 16, 3, nil)
		a, b := nodes[0], nodes[1]
		for i := range 8 {
			x, y := collide(i)
			require.Equal(t, x.Token, y.Token)
			require.NotEqual(t, x, y)
			value := strings.Repeat("x", budget)
			switch i % 4 {
			case 0:
				a.write(x, value)
				b.write(y, value)
			case 1:
				b.write(x, value)
				b.write(y, value)
			case 2:
				o := a.write(x, value)
				require.NoError(t, b.store.Merge(x, o))
				b.write(y, value)
			case 3:
				a.write(x, value)
				b.write(x, value)
				b.write(y, value)
			}
		}
		if bad := unequal(mustExchange(t, a, b)); len(bad) > 0 {
			t.Fatalf("unequal groups: got %v, want none", bad)
		}
		sameEverywhere(t, a, b)
		if got := len(a.store.Dump()); got != 16 {
			t.Errorf("%d objects, want 16", got)
		}
	}
}

// A leaf with more objects than fit in a message is split, both by the initiator's window and by
// the responder's budget.
func TestExchangeOfACrowdedLeaf(t *testing.T) {
	t.Parallel()
	effort.Require(t, effort.Full)
	var crowd []ring.Key
	for i := 0; len(crowd) < 16; i++ {
		if k := testKey(i); ring.Leaf(k.Token) == 77_777 {
			crowd = append(crowd, k)
		}
	}
	for _, window := range []int{1, 2, 5, 1000} {
		nodes := newNodes(t, 256, 3, nil)
		a, b := nodes[0], nodes[1]
		for i, k := range crowd {
			nodes[i%2].write(k, strings.Repeat("x", 200_000))
			if i%3 == 0 {
				nodes[(i+1)%2].write(k, "concurrent")
			}
		}
		x := &exchange{Repairer: a.Repairer, ctx: t.Context(), peer: b.id, window: window}
		require.NoError(t, x.run(nil, nil))
		bad := unequal(exchanged{x.result(nil), 0})
		require.Empty(t, bad, "unequal")
		require.Len(t, x.groups, 1, "unequal")
		require.Zero(t, x.groups[0].pending, "unequal")
		sameEverywhere(t, a, b)
		got := a.network.kinds[rpc.RepairLists]
		assert.GreaterOrEqual(t, got, 2, "window %d", window)
		assert.LessOrEqual(t, got, 25, "window %d", window)
	}
}

// A range that is too large for a message is split between tokens, and the parts add up to the
// whole.
func TestRangesAreSplitBetweenTokens(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		first, last := ring.LeafTokens(9)
		it := &leafRange{leafRef: leafRef{leaf: 9}, from: first, to: last}
		for _, step := range rapid.SliceOfN(rapid.Uint64Range(0, 3), 1, 60).Draw(t, "steps") {
			token := first
			if n := len(it.objects); n > 0 {
				token = it.objects[n-1].key.Token
			}
			it.objects = append(it.objects, localObject{key: ring.Key{Token: token + step}})
		}
		all := slices.Clone(it.objects)
		n := rapid.IntRange(1, 10).Draw(t, "n")
		var got []localObject
		from := first
		for it != nil {
			var rest *leafRange
			if len(it.objects) > n {
				rest = it.split(n)
			}
			require.Equal(t, from, it.from)
			require.GreaterOrEqual(t, it.to, it.from)
			if rest != nil {
				require.Equal(t, it.to+1, rest.from)
			} else {
				require.Equal(t, last, it.to)
			}
			for _, h := range it.objects {
				require.GreaterOrEqual(t, h.key.Token, it.from)
				require.LessOrEqual(t, h.key.Token, it.to)
			}
			got, from, it = append(got, it.objects...), it.to+1, rest
		}
		if !slices.Equal(got, all) {
			t.Fatalf("got %v, want %v", got, all)
		}
	})
}

// One exchange makes any two nodes equal, and a cycle of exchanges makes three nodes equal.
func TestExchangeModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		partitions := 1 << rapid.IntRange(6, 12).Draw(rt, "partition bits")
		nodes := newNodes(t, partitions, 3, nil)
		for i := range nodes {
			nodes[i].store.Replicas = func(bucket string) int { return int(bucket[0]-'0') + 1 }
		}
		for range rapid.IntRange(0, 60).Draw(rt, "ops") {
			k := ring.NewKey(fmt.Sprint(rapid.IntRange(1, 4).Draw(rt, "n")), fmt.Sprint(rapid.IntRange(0, 20).Draw(rt, "key")))
			at := nodes[rapid.IntRange(0, 2).Draw(rt, "node")]
			if !nodes[0].layout.Load().Owns(at.id, at.store.Group(k).Partition, at.store.Group(k).N) {
				continue
			}
			var o []byte
			if rapid.IntRange(0, 3).Draw(rt, "op") == 0 {
				o = at.remove(k)
			} else {
				o = at.write(k, strings.Repeat("v", rapid.IntRange(0, 2000).Draw(rt, "size")))
			}
			if to := nodes[rapid.IntRange(0, 2).Draw(rt, "to")]; rapid.Bool().Draw(rt, "replicated") &&
				to.layout.Load().Owns(to.id, to.store.Group(k).Partition, to.store.Group(k).N) {
				require.NoError(rt, to.store.Merge(k, o))
			}
		}
		for _, pair := range [][2]int{{0, 1}, {2, 1}, {0, 2}, {1, 0}} {
			if bad := unequal(mustExchange(t, nodes[pair[0]], nodes[pair[1]])); len(bad) > 0 {
				rt.Fatalf("unequal groups: got %v, want none", bad)
			}
		}
		for i := range nodes {
			for j := range nodes {
				if i == j {
					continue
				}
				got := mustExchange(t, nodes[i], nodes[j])
				require.Zero(rt, got.Different, "n%d and n%d", i+1, j+1)
				require.Equal(rt, 1, got.Messages, "n%d and n%d", i+1, j+1)
			}
		}
	})
}

// Measures both sides of an exchange with 100,000 objects.
func BenchmarkExchange(b *testing.B) {
	const keys = 100_000
	for _, differing := range []int{0, 10, 1000} {
		b.Run(fmt.Sprint(differing), func(b *testing.B) {
			nodes := newNodes(b, 256, 3, nil)
			everywhere(b, nodes[:2], keys)
			var bytes, messages int64
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				for i := range differing {
					nodes[0].write(testKey(i*(keys/differing)), "changed")
				}
				b.StartTimer()
				result := mustExchange(b, nodes[0], nodes[1])
				bytes, messages = bytes+result.Bytes, messages+int64(result.Messages)
			}
			b.ReportMetric(float64(bytes)/float64(b.N), "wire-B/op")
			b.ReportMetric(float64(messages)/float64(b.N), "messages/op")
		})
	}
}
