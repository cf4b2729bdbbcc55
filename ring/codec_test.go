package ring

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/effort"
)

// drawLayout draws a layout with a past.
func drawLayout(t *rapid.T) *Layout {
	members := testMembers(rapid.Uint64().Draw(t, "seed"), rapid.IntRange(2, 20).Draw(t, "members"),
		rapid.IntRange(1, 5).Draw(t, "zones"), MaxWeight)
	l, err := NewLayout(rapid.StringN(1, 16, MaxName).Draw(t, "cluster"), 1<<rapid.IntRange(0, 7).Draw(t, "partition bits"), members)
	require.NoError(t, err)
	for range rapid.IntRange(0, 2).Draw(t, "changes") {
		next, err := l.WithMembers(members[:rapid.IntRange(1, len(members)).Draw(t, "stay")])
		require.NoError(t, err)
		l = next
	}
	return l
}

func TestDecodeIsTheInverseOfEncode(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := drawLayout(t)
		b := want.Encode()
		got, err := Decode(b)
		require.NoError(t, err)
		clear(b) // the layout must keep no part of it
		require.Equal(t, want.Version(), got.Version())
		require.Equal(t, want.ClusterID(), got.ClusterID())
		require.Equal(t, want.Members(), got.Members())
		require.Equal(t, want.Hash(), got.Hash())
		require.True(t, got.Equal(want), "got %+v, want %+v", got, want)
		for p := range want.Partitions() {
			if !slices.Equal(got.PreferenceList(p), want.PreferenceList(p)) {
				t.Fatalf("partition %d: got %v, want %v", p, got.PreferenceList(p), want.PreferenceList(p))
			}
		}
		next, err := want.WithMembers(want.Members()[:1])
		require.NoError(t, err)
		again, err := got.WithMembers(got.Members()[:1])
		require.NoError(t, err)
		require.Equal(t, next.Encode(), again.Encode(), "the successor of the decoded layout")
	})
}

func TestEncodeWithManyMembers(t *testing.T) {
	effort.Require(t, effort.Full)
	for _, count := range []int{255, 256, 257, 1000} {
		l := mustFirst(t, 64, testMembers(1, count, 3, 2))
		checkSpread(t, l)
		got, err := Decode(l.Encode())
		require.NoError(t, err, "%d members", count)
		assert.Equal(t, l.Encode(), got.Encode(), "%d members", count)
	}
}

// The hash covers every field.
func TestHashChangesWithAnyField(t *testing.T) {
	members := testMembers(1, 5, 2, 3)
	base := mustFirst(t, 64, members)
	change := func(f func(m *Member)) *Layout {
		other := slices.Clone(members)
		f(&other[2])
		return mustFirst(t, 64, other)
	}
	other, err := NewLayout("d", 64, members)
	require.NoError(t, err)
	swapped := *base
	swapped.placements[0].table = table{base.placements[0].table.depth, slices.Clone(base.placements[0].table.owner)}
	swapped.placements[0].table.owner[0], swapped.placements[0].table.owner[1] = swapped.placements[0].table.owner[1], swapped.placements[0].table.owner[0]
	swapped.computeDerivedFields()
	seen := map[uint64]string{base.Hash(): "base"}
	for what, l := range map[string]*Layout{
		"version": mustNext(t, base, members), "cluster": other,
		"partitions": mustFirst(t, 128, members),
		"members":    mustFirst(t, 64, members[:4]), "table": &swapped,
		"id":     change(func(m *Member) { m.ID = testMembers(9, 1, 1, 1)[0].ID }),
		"name":   change(func(m *Member) { m.Name = "other" }),
		"zone":   change(func(m *Member) { m.Zone = "other" }),
		"weight": change(func(m *Member) { m.Weight++ }),
		"who was asked for": change(func(m *Member) {
			m.AutoJoined = true
		}),
	} {
		if twin, ok := seen[l.Hash()]; ok {
			t.Errorf("another %s gives the hash of %s", what, twin)
		}
		if l.Equal(base) {
			t.Errorf("Equal with another %s: got true, want false", what)
		}
		seen[l.Hash()] = what
	}
}

// seal puts the right hash behind a changed body.
func seal(b []byte) []byte {
	body := b[:len(b)-hashBytes]
	return binary.BigEndian.AppendUint64(slices.Clone(body), Digest(body))
}

func TestDecodeRefuses(t *testing.T) {
	l := mustFirst(t, 16, testMembers(1, 4, 2, 1))
	whole := l.Encode()
	table := len(whole) - hashBytes - settingsBytes - changeBytes - 16*4
	patch := func(at int, to ...byte) []byte {
		b := slices.Clone(whole)
		copy(b[at:], to)
		return seal(b)
	}
	first := headBytes + len("c")
	second := first + memberBytes + len("n0") + len("z0")
	unsorted := slices.Concat(whole[:first], whole[second:second+(second-first)], whole[first:second], whole[second+(second-first):])
	row := l.placements[0].table.row(0)
	tests := map[string]struct {
		b    []byte
		want string
	}{
		"nothing":           {nil, "0 bytes"},
		"too long":          {make([]byte, maxEncoded+1), "bytes"},
		"cut off":           {whole[:len(whole)-1], "hash"},
		"longer":            {append(slices.Clone(whole), 0), "hash"},
		"bit flip":          {append(slices.Clone(whole[:30]), append([]byte{whole[30] ^ 1}, whole[31:]...)...), "hash"},
		"other format":      {patch(0, 6), "format 6"},
		"version 0":         {patch(1, 0, 0, 0, 0, 0, 0, 0, 0), "version 0"},
		"partitions":        {patch(9, 0, 0, 0, 17), "power of two"},
		"more partitions":   {patch(9, 0, 0, 0, 32), "owners' table"},
		"no members":        {patch(13, 0, 0), "0 members"},
		"many members":      {patch(13, 0xff, 0xff), "too short"},
		"long text":         {patch(15, 255), ""},
		"weight":            {patch(first+16, 0, 0), "weight 0"},
		"member not there":  {patch(table, 4), "member 4 of 4"},
		"same owner twice":  {patch(table, byte(row[2]), byte(row[1]), byte(row[2])), ""},
		"unknown flag":      {patch(first+18, 0x80), "canonical"},
		"members unordered": {seal(unsorted), ""},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			got, err := Decode(test.b)
			require.Error(t, err, "decoded as %+v", got)
			if !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q in it", err, test.want)
			}
			if got := errors.Is(err, ErrEncoding); got == (name == "partitions" || name == "no members" ||
				name == "weight") {
				t.Errorf("%v is ErrEncoding: got %v, want %v", err, got, !got)
			}
		})
	}
}

// What Decode allocates is bounded by the limits of the package, and small where the bytes are
// refused early.
func TestDecodeAllocatesLittleForBadBytes(t *testing.T) {
	b := make([]byte, headBytes+memberBytes+hashBytes)
	b[0] = layoutFormat
	binary.BigEndian.PutUint64(b[1:], 1)
	binary.BigEndian.PutUint32(b[9:], MaxPartitions)
	binary.BigEndian.PutUint16(b[13:], MaxMembers)
	b = seal(b)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := Decode(b)
	runtime.ReadMemStats(&after)
	require.Error(t, err)
	if got := after.TotalAlloc - before.TotalAlloc; got > 64<<10 {
		t.Errorf("%d bytes allocated, want little", got)
	}
}

// Whatever the bytes, with their hash as it is or made right: no panic, and what is decoded encodes
// to the same bytes and keeps the rules.
func FuzzDecodeLayout(f *testing.F) {
	r := rand.New(rand.NewPCG(1, 1))
	for _, count := range []int{1, 2, 3, 9} {
		for range 3 {
			l, err := NewLayout("c", 1<<r.IntN(5), testMembers(r.Uint64(), count, 1+r.IntN(3), 5))
			require.NoError(f, err)
			f.Add(l.Encode())
		}
	}
	members := testMembers(7, 5, 2, 3)
	l := mustFirst(f, 8, members[:4])
	for _, step := range []func() (*Layout, error){
		func() (*Layout, error) { return l.BeginChange(members[2:], []NodeID{members[0].ID}) },
		func() (*Layout, error) { return l.AdvancePhase() },
		func() (*Layout, error) { return l.BumpVersion() },
		func() (*Layout, error) { return l.AdvancePhase() },
		func() (*Layout, error) { return l.AdvancePhase() },
		func() (*Layout, error) { return l.WithBucketSettings([]byte("settings")) },
		func() (*Layout, error) { return l.WithPart(Users, []byte("users")) },
		func() (*Layout, error) { return l.WithPart(Users+1, []byte("others")) },
	} {
		l = must(f)(step())
		f.Add(l.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		inputs := [][]byte{b}
		if len(b) >= hashBytes {
			inputs = append(inputs, seal(b))
		}
		for _, in := range inputs {
			l, err := Decode(in)
			if err != nil {
				continue
			}
			require.Equal(t, in, l.Encode())
			if l.Partitions() <= 256 && len(l.Members()) <= 16 {
				checkLists(t, l)
				if _, err := l.WithMembers(l.Members()); err != nil && l.Version() < 1<<63 {
					t.Fatal(err)
				}
			}
		}
	})
}
