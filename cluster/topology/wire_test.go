package topology

import (
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

func TestWeightsOverTheWire(t *testing.T) {
	want := []GroupSize{
		{ring.ReplicaGroup{Partition: 0, N: 3}, 1, 2}, {ring.ReplicaGroup{Partition: 15, N: 7}, 0, 1 << 40},
	}
	got, err := readSizes(appendSizes(nil, want), 16)
	require.NoError(t, err)
	assert.Equal(t, want, got)
	huge, err := readSizes(appendSizes(nil, []GroupSize{
		{ring.ReplicaGroup{Partition: 1, N: 1}, math.MaxInt64, math.MaxInt64},
	}), 16)
	require.NoError(t, err)
	assert.Equal(t, maxGroupSize, huge[0].Bytes, "sizes are capped so that their sum cannot overflow")
	assert.Equal(t, maxGroupSize, huge[0].Objects)
	for name, b := range map[string][]byte{
		"cut off":        appendSizes(nil, want)[:3],
		"partition":      appendSizes(nil, []GroupSize{{ring.ReplicaGroup{Partition: 16, N: 3}, 1, 1}}),
		"n of 8":         appendSizes(nil, []GroupSize{{ring.ReplicaGroup{Partition: 1, N: 8}, 1, 1}}),
		"n of 0":         {1, 0, 1, 1},
		"twice":          {1, 3, 1, 1, 1, 3, 1, 1},
		"no such number": {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 1, 1},
		"negative":       {1, 3, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 1},
	} {
		if got, err := readSizes(b, 16); err == nil {
			t.Errorf("%s: got %v, want an error", name, got)
		}
	}
}

// threeMembers is a ring of three members with so many partitions.
func threeMembers(t fatal, partitions int) *ring.Layout {
	t.Helper()
	return testSituation(t, partitions, 3, 3, nil).layout
}

func TestRecoveringGroupsOverTheWire(t *testing.T) {
	l := threeMembers(t, 16)
	rapid.Check(t, func(t *rapid.T) {
		want := newRecoveringGroups(nil, 16)
		for p := range want {
			want[p] = rapid.SampledFrom([]uint8{0, 2, 8, 254}).Draw(t, "mask")
		}
		version := rapid.Uint64Min(l.Version()).Draw(t, "version")
		got, err := readRecovering(appendRecovering(nil, version, want), l)
		require.NoError(t, err)
		require.True(t, slices.Equal(want, got), "got %v, want %v", got, want)
	})
	everything := newRecoveringGroups(nil, 16)
	for p := range everything {
		everything[p] = 254
	}
	assert.Len(t, appendRecovering(nil, 1, everything), 3, "bytes for a node that has lost everything")
	for name, b := range map[string][]byte{
		"nothing": {}, "an older ring": {0, 16, 0}, "no partitions": {1}, "too few": {1, 15, 0}, "too many": {1, 17, 0}, "more behind it": {1, 16, 0, 1, 2},
		"cut off": {1, 16}, "no replicas": {1, 16, 1}, "an empty run": {1, 0, 2, 16, 0}, "two runs for one": {1, 8, 2, 8, 2}, "a number that is too long": {1, 0x90, 0, 2},
		"no such number": {1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 0},
	} {
		if got, err := readRecovering(b, l); err == nil {
			t.Errorf("%s: got %v, want an error", name, got)
		}
	}
}

// What other nodes say about votes and weights is refused, or makes sense.
func FuzzGroupsOverTheWire(f *testing.F) {
	l := threeMembers(f, 16)
	f.Add(appendRecovering(nil, 1, newRecoveringGroups([]ring.ReplicaGroup{{Partition: 3, N: 1}, {Partition: 15, N: 7}}, 16)))
	f.Add(appendSizes(nil, []GroupSize{{ring.ReplicaGroup{Partition: 15, N: 7}, 1, 1 << 40}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if u, err := readRecovering(b, l); err == nil && len(u) != 16 {
			t.Errorf("got %d partitions, want 16", len(u))
		}
		ws, err := readSizes(b, 16)
		for _, w := range ws {
			if err == nil {
				assert.Less(t, w.ReplicaGroup.Partition, 16)
				assert.LessOrEqual(t, w.Objects, maxGroupSize)
				assert.LessOrEqual(t, w.Bytes, maxGroupSize)
			}
		}
	})
}

func TestReportsAreClamped(t *testing.T) {
	p := progressReport{
		SinceS: -1, TransferStatus: TransferStatus{
			Groups: -1, Left: -1, Bytes: math.MaxInt64, Rate: math.NaN(), Leftovers: -1, Kept: -1,
			Error: strings.Repeat("x", 5000),
		},
	}
	p.clamp()
	if want := (progressReport{
		TransferStatus: TransferStatus{Bytes: maxReceivedBytes, Error: strings.Repeat("x", maxErrorBytes)},
	}); !reflect.DeepEqual(p, want) {
		t.Errorf("got %+v, want %+v", p, want)
	}
}

// No message of another node makes a Manager fail, or is answered if it makes no sense.
func TestHandleRefuses(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 3, func(t *testing.T, w *world) {
		for name, b := range map[string][]byte{
			"nothing":        nil,
			"unknown method": {99},
			"agreement":      {byte(rpc.RingPaxos), 1, 2, 3},
			"no question":    {byte(rpc.StopRisks), '{'},
		} {
			if got, err := w.manager(1).config.RPC.Serve(t.Context(), testID(2), 0, b); err == nil {
				t.Errorf("%s: got %q, want an error", name, got)
			}
		}
	}))
}

// Two rings with one version are a safety violation, and no acceptor participates in a proposal
// based on the other ring.
func TestAnotherRingOfTheSameVersionIsAnAlarm(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		other, err := ring.NewLayout("c", 16, []ring.Member{
			memberOf(w.host(1).node), memberOf(w.host(2).node),
		})
		require.NoError(t, err)
		m := w.manager(1)
		own := m.config.Membership.Layout()
		for name, test := range map[string]struct {
			register string
			instance uint64
			about    []byte
			want     string
		}{
			"another ring":     {ringRegister, 2, layoutStamp(other), "has a different ring 1"},
			"another register": {"x", 2, layoutStamp(own), "unknown register"},
			"no such about":    {ringRegister, 2, []byte{1}, "unknown register"},
			"a later instance": {ringRegister, 3, layoutStamp(own), "does not follow"},
		} {
			got := m.checkProposalBasis(test.register, test.instance, "x", test.about)
			assert.Nil(t, got.Chosen, name)
			assert.Contains(t, got.Refused, test.want, name)
		}
		if got := m.SafetyViolations(); got != 1 {
			t.Errorf("%d alarms, want 1", got)
		}
		got := m.checkProposalBasis(ringRegister, 2, "x", layoutStamp(own))
		assert.Nil(t, got.Chosen, "what is right is refused")
		assert.Empty(t, got.Refused, "what is right is refused")
		if got := m.checkProposalBasis(ringRegister, 1, "x", append(make([]byte, 8), layoutStamp(own)[8:]...)); got.Chosen == nil {
			t.Errorf("a decided version: got %+v, want the chosen value", got)
		}
		assert.Contains(t, w.manager(4).checkProposalBasis(ringRegister, 2, "x", layoutStamp(own)).Refused, "is not a member")
	}))
}
