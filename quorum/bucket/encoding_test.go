package bucket

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/quorum/request"
)

// The registry is stored on every node's disk, so its encoding must not change.
func TestBucketsOnDisk(t *testing.T) {
	lww := request.Bucket{N: 5, R: request.Quorum, W: request.All, DW: request.None, Sloppy: true, LWW: true, TTL: time.Hour}
	merging := request.Bucket{N: 1, R: 1, W: 1, DW: 1, Merge: true, Group: "/", Index: "i"}
	linear := request.Bucket{N: 3, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Linearizable: true}
	entries := map[string]Entry{
		"a": {Changing: true, ChangeRevision: 7, ChangedBy: "n2", Settings: lww},
		"b": {Unused: true, Settings: merging},
		"c": {Settings: linear},
	}
	want := "01" + "03" +
		"0161" + "01" + "07" + "026e32" + "03" + "05040302" + "80c0e285e368" + "00" + "00" +
		"0162" + "02" + "04" + "01060606" + "00" + "012f" + "0169" +
		"0163" + "00" + "08" + "03040404" + "00" + "00" + "00"
	if got := fmt.Sprintf("%x", Encode(entries)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	got, err := Decode(Encode(entries))
	require.NoError(t, err)
	assert.Equal(t, entries, got)

	merging.LWW = true
	contradictory := Encode(map[string]Entry{"b": {Settings: merging}})
	if got, err := Decode(contradictory); err == nil {
		t.Errorf("a bucket with two ways to resolve conflicts was read as %+v", got)
	}
}
