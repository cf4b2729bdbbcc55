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
		if err := d.CheckStall(); !errors.Is(err, ErrStalled) {
			t.Errorf("while a read hangs: %v", err)
		}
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
	if len(places) != len(w.startTimes) || places[-1] {
		t.Errorf("got places %v", places)
	}
	if w.begin() != -1 || w.oldestOperationAge() <= 0 {
		t.Error("the watch has no bound, or sees nothing")
	}
	for p := range places {
		w.end(p)
	}
	w.end(-1)
	if w.oldestOperationAge() != 0 {
		t.Error("nothing is under way")
	}
}
