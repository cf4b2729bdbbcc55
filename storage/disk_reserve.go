package storage

import (
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"syscall"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/vclock"
)

// ErrFull rejects a write because the volume is nearly full. Writes are accepted again once there is
// free space.
var ErrFull = errors.New("the disk is full")

// The levels of free space, in order of severity.
const (
	spaceOK       = iota // all writes are accepted
	spaceLow             // the reserve is in use: only deletes and repairs are accepted
	spaceCritical        // half of the reserve is used: the rest is for goleveldb's own work
)

// MayUseReserve reports whether a write that replaces old by next is accepted on a nearly full disk. That
// is so for deletes, which free space, and for the writes without which a register could not be read. A
// transaction is therefore refused when it locks a key, and never later.
func MayUseReserve(key ring.Key, old, next vclock.Object) bool {
	switch {
	case old.IsLocked():
		return true
	case next.IsLocked():
		return false
	case ring.IsHiddenBucket(key.Bucket): // the decision of a transaction
		return true
	case past.IsErasure(key): // only that frees the space of a deleted key with history
		return true
	case old.IsRegister() && old.MaxTime() == next.MaxTime(): // a read through the leader
		return true
	}
	// The first sibling is the newest, so it is the one being written.
	return len(next.Siblings) > 0 && next.Siblings[0].IsDelete()
}

// diskReserve decides from the free space of the file system which writes are admitted. It keeps a
// reserve because goleveldb needs space for compactions, and for its journal when it opens.
type diskReserve struct {
	measure func() (free, total int64, err error) // nil if unsupported; nothing is rejected then
	reserve func(total int64) int64               // returns the reserve in bytes

	level atomic.Int32
	free  atomic.Int64 // bytes, as last measured
	total atomic.Int64 // bytes, as last measured; 0 if unknown

	// nextCompaction is how many bytes the next compaction writes before it frees any.
	nextCompaction atomic.Int64
}

// newDiskReserve determines how to measure the volume, and measures it once.
func newDiskReserve(cfg *Config) (*diskReserve, error) {
	v := &diskReserve{reserve: defaultReserve(cfg.WriteBuffer)}
	if reserve := cfg.Reserve; reserve > 0 {
		v.reserve = func(total int64) int64 {
			if total <= 0 {
				return 0
			}
			return reserve
		}
	}

	backend, backendHasSize := cfg.Backend.(interface {
		Room() (free, total int64, err error)
	})
	switch {
	case cfg.measureVolume != nil:
		v.measure = cfg.measureVolume
	case backendHasSize:
		v.measure = backend.Room
	case cfg.Backend == nil:
		v.measure = func() (free, total int64, err error) { return disk.VolumeSpace(cfg.Dir) }
	}

	_, err := v.updateLevel()
	if errors.Is(err, errors.ErrUnsupported) {
		v.measure = nil
		return v, nil
	}
	return v, err
}

// defaultReserve leaves space for what goleveldb writes before it can free any.
func defaultReserve(writeBuffer int) func(total int64) int64 {
	return func(total int64) int64 { return min(2*int64(writeBuffer)+total/20, total/4) }
}

// updateLevel measures the volume, and reports whether the level has changed.
func (v *diskReserve) updateLevel() (changed bool, err error) {
	if v.measure == nil {
		return false, nil
	}
	free, total, err := v.measure()
	if err != nil {
		return false, err
	}
	if total <= 0 {
		free = math.MaxInt64
		total = 0
	}
	v.free.Store(free)
	v.total.Store(total)

	previous := v.level.Load()
	reached := func(level int32) bool {
		if previous >= level {
			return free < v.threshold(level)+v.hysteresis()
		}
		return free < v.threshold(level)
	}
	level := int32(spaceOK)
	switch {
	case reached(spaceCritical):
		level = spaceCritical
	case reached(spaceLow):
		level = spaceLow
	}
	v.level.Store(level)
	return level != previous, nil
}

// threshold returns the free space in bytes below which a level is reached: the reserve for spaceLow,
// and half of it for spaceCritical. It is raised so that half of that amount remains after the next
// compaction.
func (v *diskReserve) threshold(level int32) int64 {
	reserve := v.reserve(v.total.Load()) >> (level - spaceLow)
	return max(reserve, v.nextCompaction.Load()+reserve/2)
}

// hysteresis returns the extra bytes that must be free to leave a level, so that the level does not flap.
func (v *diskReserve) hysteresis() int64 { return v.reserve(v.total.Load()) / 8 }

// isLow reports whether client writes are rejected.
func (v *diskReserve) isLow() bool { return v.level.Load() != spaceOK }

// checkRoomForClientWrite returns nil if client writes and hints are accepted, or an error that wraps
// ErrFull.
func (v *diskReserve) checkRoomForClientWrite() error { return v.checkLevelBelow(spaceLow) }

// checkRoomForRepair returns nil if deletes and repairs are accepted, or an error that wraps ErrFull.
func (v *diskReserve) checkRoomForRepair() error { return v.checkLevelBelow(spaceCritical) }

func (v *diskReserve) checkLevelBelow(level int32) error {
	if v.level.Load() < level {
		return nil
	}
	return v.fullError(level)
}

// fullError returns the error for a write that is rejected at the given level.
func (v *diskReserve) fullError(level int32) error {
	needed := v.threshold(level) + v.hysteresis()
	return disk.NotApplied(fmt.Errorf("%w: %d bytes are free on the volume, and writes resume at %d", ErrFull, v.free.Load(), needed))
}

// compactionBudget returns how many bytes a manual compaction may rewrite at once: half of what the
// next automatic compaction leaves free.
func (v *diskReserve) compactionBudget() int64 {
	total := v.total.Load()
	if total <= 0 {
		return maxCompactionBytes
	}
	return min(maxCompactionBytes, (v.free.Load()-v.nextCompaction.Load()-v.reserve(total)/8)/2)
}

// usage returns the latest measurement in bytes, or zeros if there is none.
func (v *diskReserve) usage() (free, total, reserve int64) {
	total = v.total.Load()
	if total <= 0 {
		return 0, 0, 0
	}
	return v.free.Load(), total, v.threshold(spaceLow)
}

// checkRoomForCompaction returns an error if a compaction that writes this many bytes would leave
// less than an eighth of the reserve. That part is for journals, for memtable flushes, which free
// their journals, and for the next start.
func (d *database) checkRoomForCompaction(bytes int64) error {
	v := d.volume
	if v.measure == nil {
		return nil
	}
	free, total, err := v.measure()
	if err != nil { // DiskSpace.monitor logs it
		free = v.free.Load()
		total = v.total.Load()
	}
	if total <= 0 || free-bytes >= v.reserve(total)/8 {
		return nil
	}
	return fmt.Errorf("%w: compaction is postponed because only %d bytes are free", syscall.ENOSPC, free)
}
