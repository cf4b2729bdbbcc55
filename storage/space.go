package storage

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/engine/recovery"
)

// spaceCheckInterval is the time between measurements of the volume.
const spaceCheckInterval = time.Second

// DiskSpace monitors the free space of the volume, so that the database never runs out of it, and
// reclaims the space of deleted data (compact.go). It is safe for concurrent use.
type DiskSpace struct {
	db      *database
	groups  *groupTable
	volume  *diskReserve
	changes *ChangeLogs

	// garbage estimates, by partition, the bytes deleted from objects less those written later. An
	// extra last element does the same for hints and dropped field indexes. It is set by init.
	garbage []atomic.Int64

	// These are used only by runReclaimLoop.
	indexCompactions indexCompactions
	lastHeavyWrites  time.Time    // see shouldPauseCompaction
	unsplit          []util.Range // see splitLargeRecords
}

func (d *DiskSpace) init(partitions int) { d.garbage = make([]atomic.Int64, partitions+1) }

// CheckRoom returns nil if client writes are accepted, or deletes if isDelete is set. Otherwise the
// volume is nearly full, and the error wraps ErrFull. Deletes are accepted for longer.
// Objects.Update and HintStore.AddHint check this themselves. Merges are accepted until half of the
// reserve is used, so that repairs continue; call CheckRoom before merging a client's write.
func (d *DiskSpace) CheckRoom(isDelete bool) error {
	if isDelete {
		return d.volume.checkRoomForRepair()
	}
	return d.volume.checkRoomForClientWrite()
}

// ProbeSpace writes a test file as large as the journals, and returns nil if that succeeds. The next Open needs
// that much space before it deletes what compactions have left behind. The error wraps ErrFull if the volume is full.
// Any other error may mean that a quota or the inodes are exhausted.
func (d *DiskSpace) ProbeSpace() error {
	if !d.db.refs.acquire() {
		return ErrClosed
	}
	defer d.db.refs.release()

	if err := d.writeTestFile(d.db.disk.JournalBytes()); err != nil {
		return cmp.Or(d.volume.checkRoomForClientWrite(), fmt.Errorf("write test file: %w", err))
	}
	return nil
}

// writeTestFile writes, syncs and deletes a file of the given size.
func (d *DiskSpace) writeTestFile(size int64) (err error) {
	fd := storage.FileDesc{Type: storage.TypeTemp, Num: recovery.RepairFlag} // no table has this number
	file, err := d.db.disk.Storage.Create(fd)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close(), d.db.disk.Storage.Remove(fd)) }()

	chunk := make([]byte, 1<<20)
	for remaining := size; remaining > 0; remaining -= int64(len(chunk)) {
		if _, err := file.Write(chunk[:min(remaining, int64(len(chunk)))]); err != nil {
			return err
		}
	}
	return file.Sync() // some file systems allocate space only now
}

// monitor measures the volume regularly and after each journal rotation, until the store is closed.
// It also rewrites node.json every directory.RewriteInterval.
func (d *DiskSpace) monitor() {
	ticker := time.NewTicker(spaceCheckInterval)
	defer ticker.Stop()

	failing := false
	identityWritten := time.Now()
	for {
		select {
		case <-d.db.closing:
			return
		case <-ticker.C:
		case <-d.db.disk.Rotated:
		}

		if time.Since(identityWritten) >= directory.RewriteInterval {
			identityWritten = time.Now()
			if err := d.db.dir.UpdateIdentity(func(*directory.Identity) {}); err != nil {
				d.db.log.Warn("cannot rewrite node.json; a copy of the data directory may go undetected", "error", err)
			}
		}

		changed, err := d.measureFreeSpace()
		if err != nil && !failing {
			d.db.log.Warn("cannot measure the free space of the volume; using the last measurement", "error", err)
		}
		failing = err != nil
		if changed {
			d.logSpaceLevel()
		}
	}
}

// measureFreeSpace estimates the size of the next compaction and measures the volume. It reports
// whether the level has changed.
func (d *DiskSpace) measureFreeSpace() (changed bool, err error) {
	var stats leveldb.DBStats
	if err := d.db.Stats(&stats); err != nil {
		return false, fmt.Errorf("read database statistics: %w", err)
	}

	// goleveldb compacts all of level 0 with the overlapping part of level 1 at once, and deletes its
	// input only at the end. The output that a running compaction has written is already on disk.
	input := upperLevelBytes(&stats)
	d.volume.nextCompaction.Store(max(0, input-d.db.disk.UncommittedTableBytes()))
	return d.volume.updateLevel()
}

// upperLevelBytes returns the size of levels 0 and 1.
func upperLevelBytes(stats *leveldb.DBStats) int64 {
	return stats.LevelSizes[:min(2, len(stats.LevelSizes))].Sum()
}

// logSpaceLevel logs which writes are accepted.
func (d *DiskSpace) logSpaceLevel() {
	free, total, reserve := d.volume.usage()
	switch d.volume.level.Load() {
	case spaceOK:
		d.db.log.Info("disk space is available again: writes are accepted", "free", free, "total", total)
	case spaceLow:
		d.db.log.Error("the volume is nearly full: only deletes and repairs are accepted", "free", free, "reserve", reserve, "total", total)
	case spaceCritical:
		d.db.log.Error("the volume is nearly full: all writes are refused", "free", free, "reserve", reserve, "total", total)
	}
}
