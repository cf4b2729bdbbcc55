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

// The backlog is the highest of four terms. Each is scaled so that 1 is as pressing as one table in level 0.
//
//	term                  keeps this bounded                        at most
//	tables in level 0     the tables that a read must search        no limit
//	upperLevelsTerm       the work that has only moved to level 1   no limit
//	flushTerm             the wait for a free memtable              maxPacingBacklog
//	manualCompactionTerm  the duration of a manual compaction       maxPacingBacklog
//
// All of them slow heavy writers down from admission.Paced on. Only the first two can reach
// admission.MergesBuckets, StopsLarge and StopsAll, which affect other clients too.
//
// Other nodes apply those thresholds to the result, so the thresholds are part of the peer protocol. The
// terms are local, and may differ between versions. When you tune one, keep an idle store below
// admission.Paced: no compaction would lower its backlog. See docs/design/admission.md.

const (
	// level1Tables is how many tables of level 0 a level 1 of its intended size counts as. A higher number
	// slows writers down at a smaller level 1.
	level1Tables = 8

	// urgentBacklog is the backlog from which compactions run at full speed, well before writes wait for them.
	urgentBacklog = admission.Paced / 2

	// maxPacingBacklog is the most that flushes and manual compactions cause. That slows heavy
	// writers down, and affects nobody else.
	maxPacingBacklog = int64(admission.MergesBuckets - 1)

	// backlogPerManualFlush is the backlog for each memtable that fills during a manual compaction. A higher
	// number ends the compaction sooner, at the expense of heavy writers.
	backlogPerManualFlush = 8
)

// backlogMeter measures how far compactions are behind. It is safe for concurrent use.
type backlogMeter struct {
	// These are set before goleveldb is opened.
	disk           *disk.Disk
	memtableBytes  int64
	intendedLevel1 int64 // in bytes

	ofLevels      atomic.Int64          // the highest of the terms that recordLevels computes
	manualSince   atomic.Pointer[int64] // Disk.JournalOffset when a manual compaction began; nil if there is none
	awaitingFlush atomic.Int64          // bytes of the batches that wait in reserveMemtable
	writeRate     atomic.Int64          // bytes that journals have recently received per second
}

// recordLevels takes the state after a flush or a compaction, and computes the terms that change only then.
func (m *backlogMeter) recordLevels(level0Tables int, level1Bytes int64) {
	level0 := int64(level0Tables)
	m.ofLevels.Store(max(level0, m.upperLevelsTerm(level0, level1Bytes)))
}

func (m *backlogMeter) current() admission.Backlog {
	return admission.Backlog(max(m.ofLevels.Load(), m.flushTerm(), m.manualCompactionTerm()))
}

// upperLevelsTerm is the average of levels 0 and 1. Level 1 counts because a compaction of level 0 only
// moves the work there. The deeper levels need not: goleveldb always compacts the level that exceeds its
// size by the largest factor, so these two grow if a deeper one is behind.
func (m *backlogMeter) upperLevelsTerm(level0Tables, level1Bytes int64) int64 {
	bytesPerTable := max(m.intendedLevel1/level1Tables, m.memtableBytes) // bytes must not count more after they have moved
	return (level0Tables + level1Bytes/bytesPerTable) / 2
}

// flushTerm grows as the next memtable fills during a flush. It reaches its limit when that is full, at
// which point goleveldb blocks all writes.
func (m *backlogMeter) flushTerm() int64 {
	filled := m.disk.BytesDuringFlush() + m.awaitingFlush.Load()
	return min(maxPacingBacklog*filled/m.memtableBytes, maxPacingBacklog)
}

// manualCompactionTerm grows with the bytes that are written during compactManually.
func (m *backlogMeter) manualCompactionTerm() int64 {
	since := m.manualSince.Load()
	if since == nil {
		return 0
	}
	written := m.disk.JournalOffset() - *since
	return min(backlogPerManualFlush*written/m.memtableBytes, maxPacingBacklog)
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
