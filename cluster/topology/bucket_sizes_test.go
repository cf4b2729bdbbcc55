package topology

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// A backup relies on the list of buckets, and one with only local writes may be in a single region.
func TestBucketListNeedsQuorumInEachPrimaryRegion(t *testing.T) {
	var members []ring.Member
	for i, name := range strings.Fields("ap1 ap2 ap3 eu1 eu2 eu3 us1 us2 us3") {
		id := ring.NodeID(fmt.Sprintf("%032x", i+1))
		members = append(members, ring.Member{ID: id, Name: name, Weight: 1, Region: name[:2], ReadReplica: name[:2] == "ap"})
	}
	l, err := ring.NewLayout("test", 16, members)
	require.NoError(t, err)
	for silent, want := range map[string]bool{"eu1 us1": true, "ap1 ap2 ap3": true, "us1 us2": false} {
		assert.Equal(t, want, coversEveryBucket(l, respondsUnless(l, silent)), "without %s", silent)
	}
}

func TestBucketListSurvivesTheLossOfAZone(t *testing.T) {
	var members []ring.Member
	for i, name := range strings.Fields("a1 a2 a3 b1 b2 b3 c1 c2 c3") {
		id := ring.NodeID(fmt.Sprintf("%032x", i+1))
		members = append(members, ring.Member{ID: id, Name: name, Weight: 1, Zone: name[:1]})
	}
	l, err := ring.NewLayout("test", 16, members)
	require.NoError(t, err)
	assert.True(t, coversEveryBucket(l, respondsUnless(l, "a1 a2 a3")))
	assert.False(t, coversEveryBucket(l, respondsUnless(l, "a1 a2 a3 b1")))
}

// respondsUnless returns a function that is true for the members whose names are not in silent.
func respondsUnless(l *ring.Layout, silent string) func(ring.NodeID) bool {
	return func(id ring.NodeID) bool {
		m, _ := l.Member(id)
		return !strings.Contains(silent, m.Name)
	}
}
