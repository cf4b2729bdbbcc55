package past

import (
	"cmp"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/vclock"
)

// FuzzName checks that names round-trip, and sort by key, and then newest first.
func FuzzName(f *testing.F) {
	keys := []string{"a", "b", "a\x00", "a\x00\x01", "a\x00\x01r", "a\x00\xff", "a\x01", "\x00", "\x00\x00", "\xff"}
	for i, key := range keys {
		for _, other := range keys {
			f.Add(key, other, uint64(i), uint64(i)<<56)
		}
	}
	f.Fuzz(func(t *testing.T, key, other string, actor, time uint64) {
		id := ID{Kind: Replaced, Dot: vclock.Dot{Actor: vclock.Actor(actor), Counter: 1}, Time: time >> 2, Until: math.MaxInt64}
		name := Name(key, id)
		require.Equal(t, key != "", IsValidName(name))
		assert.Equal(t, key, KeyOf(name))
		assert.Equal(t, id, ParseID(name))
		assert.Equal(t, key == other, strings.HasPrefix(name, Prefix(other)))

		newer := id
		newer.Time++
		assert.Equal(t, cmp.Or(cmp.Compare(key, other), 1), cmp.Compare(name, Name(other, newer)))
		assert.LessOrEqual(t, Name(key, id.SectionAt(id.Time)), name)
		assert.Greater(t, Name(key, id.SectionEnd()), name)
	})
}

// FuzzParse checks that no name, bucket ID or reply from another node causes a panic.
func FuzzParse(f *testing.F) {
	for _, text := range []string{"", "k", "@", "@" + strings.Repeat("z", 40), ErasureName("k"), Name("k", ID{Kind: Head, Until: 1}), View{History: "h", At: 1}.BucketID()} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if IsValidName(text) {
			assert.Equal(t, text, Name(KeyOf(text), ParseID(text)))
			assert.Contains(t, []Kind{Created, Erasure, Final, Replaced}, ParseID(text).Kind)
		}
		view := ParseView(text)
		assert.Equal(t, view, ParseView(view.BucketID()))
		_, err := parseReply(vclock.Object{Siblings: []vclock.Sibling{{Metadata: []byte(text)}}}, 1, 0)
		assert.Equal(t, len(text) == idLen, err == nil)
	})
}
