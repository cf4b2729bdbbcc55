package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// A node counts as cut off from the last moment at which it saw a majority of the members alive.
func TestCutOffFor(t *testing.T) {
	for _, c := range []struct {
		dead []time.Duration
		want time.Duration
	}{
		{[]time.Duration{0}, 0},
		{[]time.Duration{0, 5}, 5},
		{[]time.Duration{0, 9, 0}, 0},
		{[]time.Duration{0, 9, 5}, 5},
		{[]time.Duration{0, 9, 5, 0}, 5},
		{[]time.Duration{0, 9, 5, 7, 0}, 5},
		{[]time.Duration{0, 9, 5, 0, 0}, 0},
	} {
		dead := map[ring.NodeID]time.Duration{}
		var members []ring.Member
		for i, d := range c.dead {
			id := ring.NodeID(strings.Repeat(fmt.Sprint(i), 32))
			members = append(members, ring.Member{ID: id, Name: fmt.Sprint("n", i), Weight: 1})
			dead[id] = d
		}
		l, err := ring.NewLayout("c", 4, members)
		require.NoError(t, err)
		got := timeWithoutMajority(l, func(id ring.NodeID) time.Duration { return dead[id] })
		if got != c.want {
			t.Errorf("dead for %v: cut off for %v, want %v", c.dead, got, c.want)
		}
	}
}
