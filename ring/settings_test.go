package ring

import (
	"encoding/binary"
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// Settings are agreed on at any moment of a change, and leave the ring as it is.
func TestAmend(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := drawChange(t)
		encoded := rapid.SliceOfN(rapid.Byte(), 0, 9).Draw(t, "settings")
		next, err := l.WithBucketSettings(encoded)
		require.NoError(t, err)
		version, got := next.Settings()
		require.Equal(t, uint64(1), version)
		require.Equal(t, string(encoded), string(got))
		require.Equal(t, l.Version(), next.Version())
		require.Equal(t, l.Revision()+1, next.Revision())
		require.NotEqual(t, l.Hash(), next.Hash())
		require.Equal(t, l.Encode(), next.WithSettingsOf(l).Encode())
		again, err := DecodeReusing(l, next.Encode())
		require.NoError(t, err)
		require.Equal(t, next.Revision(), again.Revision())
		require.Equal(t, next.Encode(), again.Encode())
		if l.Phase() == Stable && &again.preference[0] != &l.preference[0] {
			t.Fatalf("preference lists for the same owners: got new ones at %p, want those at %p",
				&again.preference[0], &l.preference[0])
		}
		for _, step := range []func(*Layout) (*Layout, error){
			(*Layout).AdvancePhase, (*Layout).CancelChange, (*Layout).BumpVersion,
		} {
			one, errOne := step(l)
			two, errTwo := step(next)
			if errOne != nil {
				require.Error(t, errTwo, "with other settings, this step is refused: %v", errOne)
			} else {
				require.NoError(t, errTwo)
				require.Equal(t, two.Encode(), one.WithSettingsOf(two).Encode())
			}
		}
	})
}

// Parts are added and removed independently of each other and of the other settings.
func TestParts(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := drawChange(t)
		want := map[Part][]byte{}
		for range rapid.IntRange(1, 6).Draw(t, "changes") {
			number := Part(rapid.IntRange(1, 4).Draw(t, "number"))
			want[number] = rapid.SliceOfN(rapid.Byte(), 0, 3).Draw(t, "part")
			next, err := l.WithPart(number, want[number])
			require.NoError(t, err)
			require.Equal(t, l.Revision()+1, next.Revision())
			require.Equal(t, l.Version(), next.Version())
			l = next
		}
		for _, step := range []func() (*Layout, error){
			func() (*Layout, error) { return l.WithTransferLimit(7) },
			func() (*Layout, error) { return l.WithBucketSettings([]byte("settings")) },
			func() (*Layout, error) { return Decode(l.Encode()) },
		} {
			next, err := step()
			require.NoError(t, err)
			l = next
		}
		for number, encoded := range want {
			if got := l.Part(number); string(got) != string(encoded) {
				t.Fatalf("part %d is %x, want %x", number, got, encoded)
			}
		}
	})
}

func TestPartsRefuse(t *testing.T) {
	l := mustFirst(t, 4, testMembers(1, 3, 1, 1))
	half := make([]byte, MaxParts/2)
	l = must(t)(must(t)(l.WithPart(2, half)).WithPart(3, half))
	_, err := l.WithPart(1, []byte{1})
	assert.Error(t, err, "too large parts were taken")
	l = must(t)(must(t)(l.WithPart(2, []byte{8})).WithPart(3, []byte{9}))
	b := l.Encode()
	two := len(b) - hashBytes - 6 - 6 // where part 2 begins
	for name, change := range map[string]func(b []byte){
		"more parts":        func(b []byte) { b[two-1] = 3 },
		"fewer parts":       func(b []byte) { b[two-1] = 1 },
		"part 0":            func(b []byte) { b[two] = 0 },
		"the same part":     func(b []byte) { b[two] = 3 },
		"an empty part":     func(b []byte) { b[two+4] = 0 },
		"a part beyond all": func(b []byte) { b[two+4] = 200 },
	} {
		b := l.Encode()
		change(b)
		if b != nil {
			_, err := Decode(seal(b))
			assert.ErrorIs(t, err, ErrEncoding, name)
		}
	}
	for n := two - 2; n < len(b)-hashBytes; n++ {
		_, err := Decode(seal(l.Encode()[:n+hashBytes]))
		assert.ErrorIs(t, err, ErrEncoding, "%d bytes", n)
	}
}

func TestAmendRefuses(t *testing.T) {
	l := mustFirst(t, 4, testMembers(1, 3, 1, 1))
	_, err := l.WithBucketSettings(make([]byte, MaxSettings))
	assert.NoError(t, err)
	_, err = l.WithBucketSettings(make([]byte, MaxSettings+1))
	assert.Error(t, err, "too many settings were taken")
	next, err := l.WithBucketSettings([]byte("settings"))
	require.NoError(t, err)
	at := len(next.Encode()) - hashBytes - len("settings") - settingsBytes
	for _, version := range []uint64{0, math.MaxUint64} {
		b := next.Encode()
		binary.BigEndian.PutUint64(b[at:], version)
		_, err := Decode(seal(b))
		assert.ErrorIs(t, err, ErrEncoding, "settings %d", version)
	}
	for n := at; n < len(next.Encode())-1; n++ {
		_, err := Decode(seal(next.Encode()[:n]))
		assert.ErrorIs(t, err, ErrEncoding, "%d bytes", n)
	}
}
