package disk

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// sink takes all that is written.
type sink struct{ storage.Writer }

func (sink) Write(p []byte) (int, error) { return len(p), nil }

// A table writer pauses after each slice of work, except while the store opens or closes, or a
// write is stuck.
func TestTablesAreWrittenInPieces(t *testing.T) {
	for _, test := range []struct {
		what    string
		serving bool
		writing int64 // now
		arrived int64 // writes, since the last piece
		want    time.Duration
		worked  time.Duration
	}{
		{what: "nobody writes", serving: true, worked: time.Millisecond, want: time.Millisecond},
		{what: "a long piece", serving: true, worked: time.Second, want: maxTablePause},
		{what: "a short piece", serving: true, worked: tableWorkSlice / 2},
		{what: "writes arrive", serving: true, writing: maxWritesWhilePausing, arrived: 1, worked: time.Millisecond, want: time.Millisecond},
		{what: "many writes", serving: true, writing: maxWritesWhilePausing + 1, arrived: 1, worked: time.Millisecond},
		{what: "a write is stuck", serving: true, writing: 1, worked: time.Millisecond},
		{what: "not open", worked: time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := testDisk(nil)
			d.serving.Store(test.serving)
			f := newTableFile(sink{}, d, storage.FileDesc{Type: storage.TypeTable, Num: 1}, false)
			d.activeWrites.Store(test.writing)
			d.finishedWrites.Store(test.arrived)
			time.Sleep(test.worked)
			began := time.Now()
			_, err := f.Write([]byte("x"))
			require.NoError(t, err)
			if got := time.Since(began); got != test.want {
				t.Errorf("%s: rested for %v, want %v", test.what, got, test.want)
			}
		})
	}
}
