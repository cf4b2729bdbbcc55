package ring

import (
	"encoding/binary"
	"errors"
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
		if version != 1 || string(got) != string(encoded) || next.Version() != l.Version() ||
			next.Revision() != l.Revision()+1 || next.Hash() == l.Hash() ||
			!next.WithSettingsOf(l).Equal(l) {
			t.Fatalf("settings %d %x of ring %d, revision %d", version, got, next.Version(), next.Revision())
		}
		again, err := DecodeReusing(l, next.Encode())
		if err != nil || !again.Equal(next) || again.Revision() != next.Revision() {
			t.Fatalf("decoded: %v", err)
		}
		if l.Phase() == Stable && &again.preference[0] != &l.preference[0] {
			t.Fatal("the preference lists were computed anew for the same owners")
		}
		for _, step := range []func(*Layout) (*Layout, error){
			(*Layout).AdvancePhase, (*Layout).CancelChange, (*Layout).BumpVersion,
		} {
			one, errOne := step(l)
			two, errTwo := step(next)
			if (errOne == nil) != (errTwo == nil) || errOne == nil &&
				!one.WithSettingsOf(two).Equal(two) {
				t.Fatalf("the ring goes on in another way: %v, %v", errOne, errTwo)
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
			if next.Revision() != l.Revision()+1 || next.Version() != l.Version() {
				t.Fatalf("revision %d after %d", next.Revision(), l.Revision())
			}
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
	if _, err := l.WithPart(1, []byte{1}); err == nil {
		t.Error("too large parts were taken")
	}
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
			if _, err := Decode(seal(b)); !errors.Is(err, ErrEncoding) {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	for n := two - 2; n < len(b)-hashBytes; n++ {
		if _, err := Decode(seal(l.Encode()[:n+hashBytes])); !errors.Is(err, ErrEncoding) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
}

func TestAmendRefuses(t *testing.T) {
	l := mustFirst(t, 4, testMembers(1, 3, 1, 1))
	_, err := l.WithBucketSettings(make([]byte, MaxSettings))
	assert.NoError(t, err)
	if _, err := l.WithBucketSettings(make([]byte, MaxSettings+1)); err == nil {
		t.Error("too many settings were taken")
	}
	next, err := l.WithBucketSettings([]byte("settings"))
	require.NoError(t, err)
	at := len(next.Encode()) - hashBytes - len("settings") - settingsBytes
	for _, version := range []uint64{0, math.MaxUint64} {
		b := next.Encode()
		binary.BigEndian.PutUint64(b[at:], version)
		if _, err := Decode(seal(b)); !errors.Is(err, ErrEncoding) {
			t.Errorf("settings %d: %v", version, err)
		}
	}
	for n := at; n < len(next.Encode())-1; n++ {
		if _, err := Decode(seal(next.Encode()[:n])); !errors.Is(err, ErrEncoding) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
}
