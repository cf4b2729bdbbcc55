package disk

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
)

// slowFile takes twice as long as a disk may.
type slowFile struct{ storage.Reader }

func (slowFile) ReadAt([]byte, int64) (int, error) {
	time.Sleep(2 * stallLimit)
	return 0, nil
}

// A read that hangs is noticed as well.
func TestStalledReadIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testDisk(memdisk.New())
		read := make(chan error)
		go func() {
			_, err := monitoredReader{slowFile{}, d, storage.FileDesc{}}.ReadAt(nil, 0)
			read <- err
		}()
		time.Sleep(stallLimit + time.Millisecond)
		assert.ErrorIs(t, d.CheckStall(), ErrStalled, "while a read hangs")
		assert.NoError(t, errors.Join(<-read, d.CheckStall()), "when it is over")
	})
}

// Operations beyond the number of slots are not tracked, and do not free the slots of others.
func TestStallWatchIsBounded(t *testing.T) {
	w := stallDetector{origin: time.Now()}
	places := map[int]bool{}
	for range len(w.startTimes) {
		places[w.begin()] = true
	}
	assert.Len(t, places, len(w.startTimes))
	assert.NotContains(t, places, -1)
	assert.Equal(t, -1, w.begin(), "with all slots taken")
	assert.Positive(t, w.oldestOperationAge(), "with all slots taken")
	for p := range places {
		w.end(p)
	}
	w.end(-1)
	assert.Zero(t, w.oldestOperationAge(), "nothing is under way")
}
