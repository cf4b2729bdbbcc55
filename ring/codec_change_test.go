package ring

import (
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestDecodeIsTheInverseOfEncodeInEveryPhase(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := drawChange(t)
		b := want.Encode()
		got, err := Decode(b)
		require.NoError(t, err)
		require.Equal(t, want.AcceptsLoss(), got.AcceptsLoss())
		require.Equal(t, want.Phase(), got.Phase())
		require.Equal(t, want.MinVersion(), got.MinVersion())
		require.Equal(t, want.LostMembers(), got.LostMembers())
		require.Equal(t, want.AllMembers(), got.AllMembers())
		require.Equal(t, want.Members(), got.Members())
		require.Equal(t, want.Encode(), got.Encode())
		for p := range want.Partitions() {
			requireOwners(t, want.PreferenceList(p), got.PreferenceList(p), p, len(want.Members()))
			requireOwners(t, want.OwnersAfterChange(p, tableDepth), got.OwnersAfterChange(p, tableDepth), p, tableDepth)
		}
		for _, step := range []func(*Layout) (*Layout, error){
			(*Layout).AdvancePhase, (*Layout).CancelChange, (*Layout).BumpVersion,
		} {
			one, errOne := step(want)
			two, errTwo := step(got)
			if errOne != nil {
				require.Error(t, errTwo, "the original layout refuses this step: %v", errOne)
				continue
			}
			require.NoError(t, errTwo)
			require.Equal(t, one.Encode(), two.Encode())
		}
	})
}

// Layouts are stored on disk, so these bytes may only change together with layoutFormat.
func TestLayoutGoldenBytes(t *testing.T) {
	ids := []NodeID{
		"00000000000000000000000000000001", "00000000000000000000000000000002",
		"00000000000000000000000000000003",
	}
	l := mustFirst(t, 4, []Member{
		{ID: ids[0], Name: "n1", Zone: "a", Weight: 1}, {ID: ids[1], Name: "n2", Zone: "b", Weight: 2}, {ID: ids[2], Name: "n3", Weight: 1},
	})
	const (
		n1 = "00000000000000000000000000000001" + "0001" + "00" + "026e31" + "0161"
		n2 = "00000000000000000000000000000002" + "0002" + "00" + "026e32" + "0162"
		n3 = "00000000000000000000000000000003" + "0001" + "00" + "026e33" + "00"

		placement = n1 + n2 + n3 + "000102020100010200010002"
	)
	want := "01" + "0000000000000001" + "00000004" + "0003" + "0163" + placement +
		"00" + "00" + "0000000000000000" + // change
		"0000000000000000" + "0000000000000000" + "00000000" + "00" + // settings
		"dbe54547bd1997bf"
	if got := hex.EncodeToString(l.Encode()); got != want {
		t.Errorf("new ring:\ngot  %s\nwant %s", got, want)
	}

	stays := l.Members()[0]
	stays.AutoJoined = true
	l = must(t)(l.BeginChange([]Member{stays}, ids[2:]))
	l = must(t)(l.AcceptLoss())
	l = must(t)(l.WithBucketSettings([]byte("b")))
	l = must(t)(l.WithTransferLimit(7))
	l = must(t)(l.WithPart(ReadOnly, []byte("l")))
	want = "01" + "0000000000000002" + "00000004" + "0003" + "0163" + placement +
		"01" + "01" + "0000000000000000" + // change
		"0001" + "00000000000000000000000000000001" + "0001" + "01" + "026e31" + "0161" + "00000000" + // pending
		"0001" + "00000000000000000000000000000003" + // lost
		"0000000000000003" + "0000000000000007" + "0000000162" + "01" + "03000000016c" + // settings
		"8969a719a2cdfc80"
	if got := hex.EncodeToString(l.Encode()); got != want {
		t.Errorf("ring with every field:\ngot  %s\nwant %s", got, want)
	}
}

// Decode takes the owners' table as it is, even if this build would place the partitions otherwise:
// here a node that is alone in its zone owns all of them. The next change rebalances the ring.
func TestEarlierPlacementStaysValid(t *testing.T) {
	members := testMembers(1, 7, 1, 1)
	members[6].Zone = ""
	earlier := &Layout{version: 1, cluster: "c", partitions: 16}
	require.NoError(t, earlier.setMembers(members, 16))
	alone := earlier.index[members[6].ID]
	earlier.placements[0].table.depth = 7
	for p := range 16 {
		for k := range 7 {
			earlier.placements[0].table.owner = append(earlier.placements[0].table.owner, int16((alone+k*(p%6+1))%7))
		}
	}
	earlier.computeDerivedFields()
	read, err := Decode(earlier.Encode())
	require.NoError(t, err)
	require.Equal(t, earlier.Encode(), read.Encode())
	if got := slots(read, 3)[members[6].ID]; got != 16 {
		t.Fatalf("the node owns %d of 16 partitions, want all", got)
	}
	next := must(t)(read.BeginChange(members, nil))
	again, err := Decode(next.Encode())
	require.NoError(t, err)
	assert.Equal(t, next.Encode(), again.Encode())
	assert.LessOrEqual(t, slots(next.TargetLayout(), 3)[members[6].ID], 15, "the node's partitions after a change")
}

func TestDecodeRefusesChanges(t *testing.T) {
	members := testMembers(4, 4, 2, 1)
	a := mustFirst(t, 16, members[:3])
	transferring := must(t)(a.BeginChange(members[1:], []NodeID{members[0].ID}))
	b := must(t)(must(t)(transferring.AdvancePhase()).AdvancePhase())
	whole, stable := transferring.Encode(), b.Encode()
	first := a.Encode()
	// Where the change begins and ends in whole, and where it begins in stable.
	phase := len(first) - hashBytes - settingsBytes - changeBytes
	end := len(whole) - hashBytes - settingsBytes
	stablePhase := len(stable) - hashBytes - settingsBytes - changeBytes
	patch := func(b []byte, at int, to ...byte) []byte {
		b = slices.Clone(b)
		copy(b[at:], to)
		return seal(b)
	}
	splice := func(b []byte, at, drop int, put ...byte) []byte {
		return seal(slices.Concat(b[:at], put, b[at+drop:]))
	}
	id := nodeIDBytes(members[0].ID)
	stays := nodeIDBytes(members[1].ID)
	for name, test := range map[string]struct {
		b    []byte
		want string
	}{
		"unknown phase":                    {patch(whole, phase, 3), "phase 3"},
		"stable, and accepts a loss":       {patch(stable, stablePhase+1, 1), "accepts a loss"},
		"unknown flag":                     {patch(whole, phase+1, 0x80), "canonical"},
		"forced without an epoch":          {patch(whole, phase+1, 3), "epoch"},
		"phase without what belongs to it": {patch(stable, stablePhase, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1), "too short"},
		"stable with what does not belong": {patch(whole, phase, 0), ""},
		"another format":                   {patch(whole, 0, 2), "format 2"},
		"barrier as new as the version":    {patch(whole, phase+2, 0, 0, 0, 0, 0, 0, 0, 2), "minimum version"},
		"lost is cut off":                  {splice(whole, end-idDigits/2, idDigits/2+settingsBytes), "too short"},
		"lost is nobody":                   {patch(whole, end-idDigits/2, make([]byte, idDigits/2)...), "lost"},
		"lost stays":                       {patch(whole, end-idDigits/2, stays[:]...), "lost"},
		"lost twice":                       {patch(splice(whole, end, 0, id[:]...), end-idDigits/2-2, 0, 2), "lost"},
		"bytes behind":                     {splice(whole, end+settingsBytes, 0, 0), "too many"},
		"no members to be":                 {patch(whole, phase+changeBytes, 0, 0), "0 members"},
		"wrong hash":                       {append(slices.Clone(whole[:len(whole)-1]), whole[len(whole)-1]^1), ""},
	} {
		got, err := Decode(test.b)
		if err == nil {
			t.Errorf("%s: decoded as %+v", name, got)
		} else if !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v, want %q in it", name, err, test.want)
		} else if name != "no members to be" && !errors.Is(err, ErrEncoding) {
			t.Errorf("%s: %v is no ErrEncoding", name, err)
		}
	}
	for n := range whole { // whatever is cut off
		_, err := Decode(whole[:n])
		require.Error(t, err, "decoded %d of %d bytes", n, len(whole))
		if n >= hashBytes {
			_, err := Decode(seal(whole[:n]))
			require.Error(t, err, "decoded %d of %d bytes with their hash", n, len(whole))
		}
	}
}
