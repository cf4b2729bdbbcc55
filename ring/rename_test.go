package ring

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestRenameMember(t *testing.T) {
	a := NodeID(strings.Repeat("a", 32))
	b := NodeID(strings.Repeat("b", 32))
	before, err := NewLayout("cluster", 16, []Member{{ID: a, Name: "a", Weight: 1}, {ID: b, Name: "b", Weight: 1}})
	require.NoError(t, err)
	_, err = before.RenameMember(a, "b")
	assert.Error(t, err, "the name of another member")

	renamed, err := before.RenameMember(a, "z")
	require.NoError(t, err)
	after, err := Decode(renamed.Encode())
	require.NoError(t, err)
	for layout, want := range map[*Layout]string{before: "a", renamed: "z", after: "z"} {
		if got, _ := layout.Member(a); got.Name != want {
			t.Errorf("ring %d: got the name %q, want %q", layout.Version(), got.Name, want)
		}
	}
	for partition := range before.Partitions() {
		if got, want := after.Owners(partition, 2), before.Owners(partition, 2); !slices.Equal(got, want) {
			t.Errorf("partition %d: got the owners %v, want %v", partition, got, want)
		}
	}
}
