package disk

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

func testDisk(files storage.Storage) *Disk {
	return New(files, func(error) {}, func(int64) error { return nil })
}

// A flush lasts from a new journal to the removal of the one before.
func TestFlushing(t *testing.T) {
	d := testDisk(storage.NewMemStorage())
	for i, want := range []bool{false, true, false} {
		fd := storage.FileDesc{Type: storage.TypeJournal, Num: int64(i + 1)}
		if i < 2 {
			w, err := d.Create(fd)
			require.NoError(t, err)
			defer w.Close()
		} else if err := d.Remove(storage.FileDesc{Type: storage.TypeJournal, Num: 1}); err != nil {
			t.Fatal(err)
		}
		if got := d.isFlushingMemtable(); got != want {
			t.Errorf("step %d: %v, want %v", i, got, want)
		}
	}
}
