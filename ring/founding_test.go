package ring

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestFoundingOutlivesTheFounders(t *testing.T) {
	members := []Member{
		{ID: NodeID(strings.Repeat("1", idDigits)), Name: "b", Weight: 1},
		{ID: NodeID(strings.Repeat("2", idDigits)), Name: "a", Weight: 1},
	}
	want := Founding{Time: time.UnixMilli(1_700_000_000_123).UTC(), Founders: []string{"a", "b"}}
	first, err := NewFoundingLayout("cluster", 16, members, want.Time)
	if err != nil {
		t.Fatal(err)
	}
	failedOver, err := first.ForceFailover(members[:1], 1)
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range []*Layout{first, failedOver} {
		decoded, err := Decode(l.Encode())
		if err != nil {
			t.Fatal(err)
		}
		if got := decoded.Founding(); !reflect.DeepEqual(got, want) {
			t.Errorf("ring %d: got %v, want %v", l.Version(), got, want)
		}
	}
}
