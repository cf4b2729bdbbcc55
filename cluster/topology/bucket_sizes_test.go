package topology

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// A backup relies on the list of buckets, and one with only local writes may be in a single region.
func TestBucketListNeedsEachPrimaryRegion(t *testing.T) {
	var members []ring.Member
	for i, name := range strings.Fields("ap1 ap2 ap3 eu1 eu2 eu3 us1 us2 us3") {
		id := ring.NodeID(fmt.Sprintf("%032x", i+1))
		members = append(members, ring.Member{ID: id, Name: name, Weight: 1, Region: name[:2], ReadReplica: name[:2] == "ap"})
	}
	l, err := ring.NewLayout("test", 16, members)
	require.NoError(t, err)
	for silent, want := range map[string]bool{"eu1 eu2 us1 us2": true, "ap1 ap2 ap3": true, "us1 us2 us3": false} {
		got := coversEveryBucket(l, func(id ring.NodeID) bool {
			m, _ := l.Member(id)
			return !strings.Contains(silent, m.Name)
		})
		if got != want {
			t.Errorf("without %s: got complete %t, want %t", silent, got, want)
		}
	}
}
