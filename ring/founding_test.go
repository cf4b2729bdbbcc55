package ring

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFoundingOutlivesTheFounders(t *testing.T) {
	members := []Member{
		{ID: NodeID(strings.Repeat("1", idDigits)), Name: "b", Weight: 1},
		{ID: NodeID(strings.Repeat("2", idDigits)), Name: "a", Weight: 1},
	}
	want := Founding{Time: time.UnixMilli(1_700_000_000_123).UTC(), Founders: []string{"a", "b"}}
	first, err := NewFoundingLayout("cluster", 16, members, want.Time)
	require.NoError(t, err)
	failedOver, err := first.ForceFailover(members[:1], 1)
	require.NoError(t, err)
	for _, l := range []*Layout{first, failedOver} {
		decoded, err := Decode(l.Encode())
		require.NoError(t, err)
		if got := decoded.Founding(); !reflect.DeepEqual(got, want) {
			t.Errorf("ring %d: got %v, want %v", l.Version(), got, want)
		}
	}
}
