package storage

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/storage/engine/disk"
)

const (
	// level1Tables is how many tables of level 0 a level 1 of its intended size counts as.
	level1Tables = 8

	// largeValueUnit is how many bytes of its largest value make a table of level 0 count once more. Each
	// scan and compaction holds a value of every such table in memory.
	largeValueUnit = 8 << 20

	// urgentBacklog is the backlog from which compactions run at full speed, well before writes wait for them.
	urgentBacklog = admission.Paced / 2

	// maxPacingBacklog is the most that flushes, manual compactions and large values cause. That slows heavy
	// writers down, and affects nobody else. A flush reaches it when the next memtable is full.
	maxPacingBacklog = int64(admission.MergesBuckets - 1)

	// backlogPerManualFlush is the backlog for each memtable that fills during a manual compaction.
	backlogPerManualFlush = 8
)

// backlogMeter measures how far compactions are behind. It is safe for concurrent use.
type backlogMeter struct {
	// These are set before goleveldb is opened.
	disk           *disk.Disk
	memtableBytes  int64
	intendedLevel1 int64 // in bytes

	largestBatch  atomic.Int64 // bytes, since the last flush
	level0Largest []int64      // largestBatch for each table of level 0, oldest first; used only by recordLevels

	ofLevels      atomic.Int64          // the backlog, apart from flushes and manual compactions
	manualSince   atomic.Pointer[int64] // Disk.JournalOffset when a manual compaction began; nil if there is none
	awaitingFlush atomic.Int64          // bytes of the batches that wait in reserveMemtable
	writeRate     atomic.Int64          // bytes that journals have recently received per second
}

// recordLevels takes the state after a flush or a compaction. Level 1 counts too, because a compaction of
// level 0 only moves the work there. The deeper levels need not: goleveldb always compacts the level that
// exceeds its size by the largest factor, so these two grow if a deeper one is behind.
func (m *backlogMeter) recordLevels(level0Tables int, level1Bytes int64) {
	level0 := int64(level0Tables)
	level1 := level1Bytes / max(m.intendedLevel1/level1Tables, m.memtableBytes) // bytes must not count more after they have moved

	for len(m.level0Largest) < level0Tables {
		m.level0Largest = append(m.level0Largest, m.largestBatch.Swap(0))
	}
	m.level0Largest = m.level0Largest[len(m.level0Largest)-level0Tables:]
	weighted := level0
	for _, bytes := range m.level0Largest {
		weighted += min(bytes/largeValueUnit, 2) // so that the tables of an idle store stay below admission.Paced
	}
	m.ofLevels.Store(max(level0, (level0+level1)/2, min(weighted, maxPacingBacklog)))
}

func (m *backlogMeter) current() admission.Backlog {
	temporary := maxPacingBacklog * (m.disk.BytesDuringFlush() + m.awaitingFlush.Load()) / m.memtableBytes
	if since := m.manualSince.Load(); since != nil {
		temporary = max(temporary, backlogPerManualFlush*(m.disk.JournalOffset()-*since)/m.memtableBytes)
	}
	return admission.Backlog(max(m.ofLevels.Load(), min(temporary, maxPacingBacklog)))
}

func (m *backlogMeter) isUrgent() bool { return m.current() >= urgentBacklog }

// compactManually compacts a range. goleveldb repeats that for every memtable that is flushed meanwhile,
// and compacts nothing else. Writes therefore add to the backlog, until they are slow enough to let it end.
func (d *database) compactManually(keys util.Range) error {
	since := new(d.disk.JournalOffset())
	d.backlog.manualSince.Store(since)
	defer d.backlog.manualSince.CompareAndSwap(since, nil) // another one may be waiting for its turn
	return d.CompactRange(keys)
}

// measureWriteRate updates backlogMeter.writeRate until the store is closed.
func (d *database) measureWriteRate() {
	for offset := d.disk.JournalOffset(); d.sleep(time.Second); offset = d.disk.JournalOffset() {
		d.backlog.writeRate.Store(d.disk.JournalOffset() - offset)
	}
}

// Backlog returns how far compactions are behind. No write waits for that in the store, so callers
// must pass admission control first. Backlog is cheap, and never blocks.
func (s *Store) Backlog() admission.Backlog { return s.db.backlog.current() }

// AdmitBackground waits until background work may write so many keys, whose values have so many bytes
// together. The caller must hold no lock that a client's request needs. The error is that of ctx, or
// admission.ErrBehind.
func (s *Store) AdmitBackground(ctx context.Context, priority pacing.Priority, keys, bytes int) error {
	return s.db.admitBackground(ctx, priority, keys, bytes)
}

func (d *database) admitBackground(ctx context.Context, priority pacing.Priority, keys, bytes int) error {
	rate := func() float64 {
		backlog := d.backlog.current()
		switch {
		case d.isClosing():
			return admission.Unlimited
		case backlog >= admission.StopsAll:
			return 0
		}
		// The rate of one flow alone would shrink with the number of heavy clients. The shares are halved
		// so that they add up to less than 1, or background work would sustain its own rate.
		share := priority.GuaranteedShare() / 2 * float64(d.backlog.writeRate.Load())
		return max(backlog.Rate(), share)
	}
	err := d.backgroundPacer.Wait(ctx, admission.Flow{Class: int(priority)}, keys*admission.KeyOverhead+bytes, rate)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// admitIndexEntries is admitBackground for the store's own tasks, which end when it closes.
func (d *database) admitIndexEntries(count int) error {
	return d.admitBackground(context.Background(), pacing.Maintenance, count, 0)
}
