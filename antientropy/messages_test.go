package antientropy

import (
	"bytes"
	"errors"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/rpctest"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

var (
	drawGroup = rapid.Custom(func(t *rapid.T) ring.ReplicaGroup {
		return ring.ReplicaGroup{
			Partition: rapid.IntRange(0, ring.MaxPartitions-1).Draw(t, "partition"),
			N:         rapid.IntRange(1, ring.MaxReplicas).Draw(t, "n"),
		}
	})
	drawKey = rapid.Custom(func(t *rapid.T) ring.Key {
		return ring.NewKey(rapid.StringN(1, 5, 20).Draw(t, "bucket"), rapid.StringN(0, 5, 20).Draw(t, "name"))
	})
	drawBytes = rapid.SliceOfN(rapid.Byte(), 0, 20)
)

func drawRoots(t *rapid.T, answers bool) (out []groupRoot) {
	seen := map[ring.ReplicaGroup]bool{}
	for _, g := range rapid.SliceOfN(drawGroup, 0, 9).Draw(t, "groups") {
		if seen[g] {
			continue
		}
		seen[g] = true
		r := groupRoot{
			group: g, root: rapid.Uint64().Draw(t, "root"),
			collected: rapid.OneOf(rapid.Just(uint64(7)), rapid.Uint64()).Draw(t, "collected"),
		}
		if answers {
			r.unverified = rapid.Bool().Draw(t, "unsound")
		} else {
			r.stable = rapid.OneOf(rapid.Just(r.collected), rapid.Uint64()).Draw(t, "stable")
		}
		out = append(out, r)
	}
	slices.SortFunc(out, func(a, b groupRoot) int { return a.group.Compare(b.group) })
	return out
}

func drawBitmap(t *rapid.T, n int) bitmap {
	b := newBitmap(n)
	for i := range n {
		if rapid.Bool().Draw(t, "bit") {
			b.set(i)
		}
	}
	return b
}

// roundTrip encodes a message and decodes it into blank. Empty and nil slices count as equal.
func roundTrip[T any, M wire.Pointer[T]](t *rapid.T, m, blank T) {
	got, err := rpctest.Decode[T, M](wire.Marshal(nil, M(&m)), blank)
	require.NoError(t, err, "read %+v", m)
	if !reflect.DeepEqual(plain(reflect.ValueOf(got)), plain(reflect.ValueOf(m))) {
		t.Fatalf("got %+v, want %+v", got, m)
	}
}

// plain is a value without the difference between nil and empty slices.
func plain(v reflect.Value) any {
	switch v.Kind() {
	case reflect.Struct:
		var out []any
		for i := range v.NumField() {
			out = append(out, plain(v.Field(i)))
		}
		return out
	case reflect.Slice:
		var out []any
		for i := range v.Len() {
			out = append(out, plain(v.Index(i)))
		}
		return out
	case reflect.String:
		return v.String()
	case reflect.Bool:
		return v.Bool()
	case reflect.Int:
		return v.Int()
	default:
		return v.Uint()
	}
}

func TestMessagesRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		roots := rootsRequest{
			first:  rapid.IntRange(0, 9).Draw(t, "first"),
			end:    rapid.IntRange(0, ring.MaxPartitions).Draw(t, "end"),
			groups: drawRoots(t, false),
		}
		roundTrip(t, roots, rootsRequest{})

		n := len(roots.groups)
		var timestamps timestampsRequest
		var told timestampsResponse
		for _, group := range roots.groups {
			timestamps.groups = append(timestamps.groups, group.group)
			told.timestamps = append(told.timestamps, storage.Timestamps{
				Closed: rapid.Uint64().Draw(t, "closed"), Collected: group.collected,
			})
		}
		told.recovering, told.restored = drawBitmap(t, n), rapid.Bool().Draw(t, "copied")
		roundTrip(t, timestamps, timestampsRequest{})
		roundTrip(t, told, newTimestampsResponse(n))

		differing := newRootsResponse(n)
		differing.differ, differing.unverified = drawBitmap(t, n), drawBitmap(t, n)
		differing.extraGroups = drawRoots(t, true)
		for i := range n {
			differing.collected[i] = rapid.OneOf(rapid.Just(uint64(0)), rapid.Uint64()).Draw(t, "ahead")
		}
		roundTrip(t, differing, newRootsResponse(n))

		var nodes nodesRequest
		var differ nodesResponse
		for range rapid.IntRange(0, 4).Draw(t, "groups") {
			g := innerNode{
				group: drawGroup.Draw(t, "class"),
				level: rapid.IntRange(0, maxLevels-1).Draw(t, "level"),
				node:  rapid.IntRange(0, ring.Leaves-1).Draw(t, "node"),
			}
			g.children = make([]uint64, 1<<rapid.IntRange(0, maxFanoutBits).Draw(t, "fan"))
			for i := range g.children {
				g.children[i] = rapid.OneOf(rapid.Just(uint64(0)), rapid.Uint64()).Draw(t, "hash")
			}
			nodes.nodes = append(nodes.nodes, g)
			differ.differ = append(differ.differ, drawBitmap(t, len(g.children)))
		}
		differ.unverified = drawBitmap(t, len(nodes.nodes))
		roundTrip(t, nodes, nodesRequest{})
		differ.requested = nodes.nodes
		roundTrip(t, differ, newNodesResponse(nodes.nodes))

		lists := listsRequest{budget: rapid.IntRange(0, maxMessageBytes).Draw(t, "budget")}
		var listedItems listsResponse
		count := rapid.IntRange(0, 4).Draw(t, "items")
		for i := range count {
			it := listItem{
				group: drawGroup.Draw(t, "class"),
				leaf:  rapid.IntRange(0, ring.Leaves-1).Draw(t, "leaf"),
			}
			it.from, it.to = ring.LeafTokens(it.leaf)
			if rapid.Bool().Draw(t, "part") {
				it.from = rapid.Uint64Range(it.from, it.to).Draw(t, "from")
				it.to = rapid.Uint64Range(it.from, it.to).Draw(t, "to")
			}
			for range rapid.IntRange(0, 4).Draw(t, "pairs") {
				it.digests = append(it.digests, objectDigest{
					rapid.Uint64Range(it.from, it.to).Draw(t, "token"),
					rapid.Uint64().Draw(t, "digest"),
				})
			}
			slices.SortFunc(it.digests, func(a, b objectDigest) int {
				if a.token < b.token {
					return -1
				}
				return 1
			})
			lists.items = append(lists.items, it)
			got := itemDiff{damaged: rapid.Bool().Draw(t, "unsound")}
			if got.damaged {
				got.readError = rapid.StringN(0, 10, 300).Draw(t, "why")
			}
			if i == count-1 && it.to > it.from && rapid.Bool().Draw(t, "partial") {
				got.partial, got.resume = true,
					rapid.Uint64Range(it.from+1, it.to).Draw(t, "resume")
			}
			for k := range it.digests {
				if rapid.Bool().Draw(t, "lacks") {
					got.wanted = append(got.wanted, k)
				}
			}
			listedItems.items = append(listedItems.items, got)
		}
		roundTrip(t, lists, listsRequest{})
		listedItems.requested = lists.items
		roundTrip(t, listedItems, listsResponse{requested: lists.items})

		var give pushRequest
		var became pushResponse
		for range rapid.IntRange(0, 3).Draw(t, "objects") {
			give.objects = append(give.objects, pushEntry{
				n: rapid.IntRange(1, ring.MaxReplicas).Draw(t, "n"), key: drawKey.Draw(t, "key"),
				object: drawBytes.Draw(t, "object"),
			})
			became.objects = append(became.objects, pushOutcome(rapid.IntRange(0, int(numPushOutcomes)-1).Draw(t, "outcome")))
		}
		for range rapid.IntRange(0, 3).Draw(t, "forget") {
			give.forget = append(give.forget, pushEntry{
				n: rapid.IntRange(1, ring.MaxReplicas).Draw(t, "n"), key: drawKey.Draw(t, "key"),
				digest: rapid.Uint64().Draw(t, "digest"),
			})
			became.forget = append(became.forget, pushOutcome(rapid.IntRange(0, int(numPushOutcomes)-1).Draw(t, "outcome")))
		}
		roundTrip(t, give, pushRequest{})
		roundTrip(t, became, newPushResponse(&give))
	})
}

// The objects in a response must belong to the requested leaf.
func TestListsResponseMustMatchRequest(t *testing.T) {
	k := ring.NewKey("b", "k")
	leaf := ring.Leaf(k.Token)
	item := func(leaf int) listItem {
		it := listItem{group: ring.ReplicaGroup{N: 3}, leaf: leaf}
		it.from, it.to = ring.LeafTokens(leaf)
		return it
	}
	half := item(leaf)
	half.from = k.Token + 1
	answer := listsResponse{items: []itemDiff{{objects: []message.Object{{
		Key:  k,
		Data: []byte("x"),
	}}}}}
	early := listsResponse{
		items: []itemDiff{{partial: true, resume: k.Token, objects: []message.Object{{Key: k}}}},
	}
	stuck := listsResponse{items: []itemDiff{{partial: true, resume: item(leaf).from}}}
	lacks := listsResponse{items: []itemDiff{{wanted: []int{0}}}}
	for name, test := range map[string]struct {
		answer listsResponse
		asked  []listItem
		ok     bool
	}{
		"asked":            {answer, []listItem{item(leaf)}, true},
		"other leaf":       {answer, []listItem{item((leaf + 1) % ring.Leaves)}, false},
		"other part":       {answer, []listItem{half}, false},
		"after its resume": {early, []listItem{item(leaf)}, false},
		"no progress":      {stuck, []listItem{item(leaf)}, false},
		"lacks nothing":    {lacks, []listItem{item(leaf)}, false},
		"nothing":          {listsResponse{}, []listItem{item(leaf)}, false},
		"more than asked":  {answer, nil, false},
	} {
		test.answer.requested = []listItem{item(leaf)}
		_, err := rpctest.Decode(wire.Marshal(nil, &test.answer), listsResponse{requested: test.asked})
		if test.ok {
			assert.NoError(t, err, name)
		} else {
			assert.ErrorIs(t, err, message.ErrMalformed, name)
		}
	}
}

// Decoding arbitrary bytes never panics, allocates at most a small multiple of their size, and
// accepts only canonical encodings.
func FuzzWire(f *testing.F) {
	g := ring.ReplicaGroup{Partition: 3, N: 3}
	groups := []ring.ReplicaGroup{g, {Partition: 9, N: 1}}
	first, last := ring.LeafTokens(5)
	k := ring.NewKey("bucket", "name")
	group := innerNode{group: g, level: 1, node: 3, children: []uint64{0, 1, 0, 7}}
	item := listItem{
		group: g, leaf: 5, from: first, to: last, digests: []objectDigest{{first, 1}, {first, 2}, {last, 3}},
	}
	object := []byte("object")
	root := groupRoot{group: g, root: math.MaxUint64, collected: 9, stable: 9}
	roots := newRootsResponse(2)
	roots.differ.set(1)
	roots.collected[1] = 8
	roots.extraGroups = []groupRoot{{group: g, root: 4, collected: 5, unverified: true}}
	for kind, m := range map[rpc.ID]wire.Message{
		rpc.RepairRoots: &rootsRequest{
			end:    16,
			groups: []groupRoot{root, {group: groups[1], collected: 2}},
		},
		rpc.RepairNodes: &nodesRequest{nodes: []innerNode{group}},
		rpc.RepairLists: &listsRequest{budget: 9, items: []listItem{item}},
		rpc.RepairPush: &pushRequest{
			[]pushEntry{{n: 3, key: k, object: object}}, []pushEntry{{n: 1, key: k, digest: 7}},
		},
		rpc.RepairTimestamps:  &timestampsRequest{groups: groups},
		100 + rpc.RepairRoots: &roots,
		100 + rpc.RepairNodes: &nodesResponse{[]innerNode{group}, []bitmap{{1}}, bitmap{1}},
		100 + rpc.RepairLists: &listsResponse{
			[]listItem{item},
			[]itemDiff{{damaged: true, wanted: []int{0, 2}}},
		},
		100 + rpc.RepairPush: &pushResponse{[]pushOutcome{pushApplied, pushCollected}, []pushOutcome{pushFailed}, "why"},
		100 + rpc.RepairTimestamps: &timestampsResponse{
			[]storage.Timestamps{{Closed: 9, Collected: 8}, {Closed: math.MaxUint64}},
			bitmap{2},
			true,
		},
	} {
		f.Add(wire.Marshal([]byte{byte(kind)}, m))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) == 0 {
			return
		}
		var again []byte
		var err error
		switch kind, b := rpc.IDOf(b), b[1:]; kind {
		case rpc.RepairRoots:
			again, err = rewrite(b, rootsRequest{})
		case rpc.RepairNodes:
			again, err = rewrite(b, nodesRequest{})
		case rpc.RepairLists:
			again, err = rewrite(b, listsRequest{})
		case rpc.RepairPush:
			again, err = rewrite(b, pushRequest{})
		case rpc.RepairTimestamps:
			again, err = rewrite(b, timestampsRequest{})
		case 100 + rpc.RepairRoots:
			again, err = rewrite(b, newRootsResponse(2))
		case 100 + rpc.RepairNodes:
			again, err = rewrite(b, newNodesResponse([]innerNode{group}))
		case 100 + rpc.RepairLists:
			again, err = rewrite(b, listsResponse{requested: []listItem{item}})
		case 100 + rpc.RepairPush:
			again,
				err = rewrite(b, pushResponse{objects: make([]pushOutcome, 2), forget: make([]pushOutcome, 1)})
		case 100 + rpc.RepairTimestamps:
			again, err = rewrite(b, newTimestampsResponse(2))
		default:
			return
		}
		if err != nil && !errors.Is(err, message.ErrMalformed) {
			t.Fatalf("decoding %x: got %v, want nil or ErrMalformed", b, err)
		}
		if err == nil && !bytes.Equal(again, b[1:]) {
			t.Fatalf("re-encoding %x: got %x, want %x", b, again, b[1:])
		}
	})
}

// rewrite decodes a message into blank, and encodes it again.
func rewrite[T any, M wire.Pointer[T]](b []byte, blank T) ([]byte, error) {
	m, err := rpctest.Decode[T, M](b, blank)
	if err != nil {
		return nil, err
	}
	return wire.Marshal(nil, M(&m)), nil
}
