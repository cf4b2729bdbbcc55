package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/rondodb/rondo/api"
)

// A backup reads all keys if an incremental one would exceed one of these limits.
const (
	// maxIncrements is the number of incremental backups in a row. Each can add a small range.
	maxIncrements = 100

	// Beyond maxChangedSectors, listing them costs about as much as listing everything.
	maxChangedSectors = api.Sectors / 2

	// These bound the memory for the old lines of changed sectors, and for those of them that must be read
	// again, to about 50 MB each.
	maxChangedLines = 2_000_000
	maxPendingLines = 1_000_000

	// removedBytesRatio is how many times larger the current lines must be than the removed ones, which
	// still take up space.
	removedBytesRatio = 4
)

var errTooManyChanges = errors.New("too many keys may have changed")

// Digests describes the state of all sectors of a cluster; see api.Digests.
type Digests struct {
	Epoch   string
	Sectors [api.Sectors]uint64
}

// digestRecordSize is the encoded size of a sector and its digest.
const digestRecordSize = 2 + 8

// encodeEpoch includes the layout of indexEntry, so that no build reads the indexes of another one.
func (d *Digests) encodeEpoch() []byte {
	sum := sha256.Sum256([]byte("subsectors " + d.Epoch))
	return sum[:]
}

// encode returns the hash of the epoch, followed by a record for each sector that is not empty.
func (d *Digests) encode() []byte {
	encoded := d.encodeEpoch()
	for sector, digest := range &d.Sectors {
		if digest != 0 {
			encoded = binary.BigEndian.AppendUint16(encoded, uint16(sector))
			encoded = binary.BigEndian.AppendUint64(encoded, digest)
		}
	}
	return encoded
}

// changedSince returns the sectors that may have changed since the encoded digests, in ascending order.
// ok is false if the two cannot be compared.
func (d *Digests) changedSince(encoded []byte) (changed []int, ok bool) {
	records, sameEpoch := bytes.CutPrefix(encoded, d.encodeEpoch())
	if !sameEpoch || len(records)%digestRecordSize != 0 {
		return nil, false
	}
	old := make([]uint64, api.Sectors)
	for record := range slices.Chunk(records, digestRecordSize) {
		old[binary.BigEndian.Uint16(record)] = binary.BigEndian.Uint64(record[2:])
	}
	for sector, digest := range &d.Sectors {
		if digest != old[sector] || digest == api.UnknownDigest {
			changed = append(changed, sector)
		}
	}
	return changed, true
}

// indexEntry identifies a line by its subsector (4 bytes), its length (4) and its digest (8). The index of a range
// has an entry for each line, in sorted order of the lines.
type indexEntry [indexEntrySize]byte

const indexEntrySize = 4 + 4 + 8

func (w *Writer) newIndexEntry(subsector api.SubsectorDigest, line []byte) (entry indexEntry) {
	if subsector.Digest == 0 {
		subsector.Digest = binary.BigEndian.Uint64(w.recipients.saltedHash(line))
	}
	binary.BigEndian.PutUint32(entry[:], uint32(subsector.Subsector))
	binary.BigEndian.PutUint32(entry[4:], uint32(len(line)))
	binary.BigEndian.PutUint64(entry[8:], subsector.Digest)
	return entry
}

func (e indexEntry) subsector() api.Subsector { return api.Subsector(binary.BigEndian.Uint32(e[:])) }

func (e indexEntry) lineSize() int64 { return int64(binary.BigEndian.Uint32(e[4:])) }

func (e indexEntry) digest() uint64 { return binary.BigEndian.Uint64(e[8:]) }

// encodeIndex returns the index of the sorted lines in text. entries is keyed like a lineSet.
func encodeIndex(text []byte, entries map[string]indexEntry) []byte {
	index := make([]byte, 0, len(entries)*indexEntrySize)
	for line := range bytes.Lines(text) {
		entry := entries[lineKeyPrefix(line)]
		index = append(index, entry[:]...)
	}
	return index
}

// bitmap is a set of small numbers. The zero value is empty.
type bitmap []byte

func (b *bitmap) has(i int) bool { return i/8 < len(*b) && (*b)[i/8]&(1<<(i%8)) != 0 }

func (b *bitmap) add(i int) {
	if missing := i/8 + 1 - len(*b); missing > 0 {
		*b = append(*b, make([]byte, missing)...)
	}
	(*b)[i/8] |= 1 << (i % 8)
}

// increment is the state of a backup that reads only what has changed.
type increment struct {
	ranges []*inheritedRange

	// pending holds the old lines of the changed sectors and subsectors. Those that are added again stay where they
	// are, and leave this map. The rest belong to keys that were changed or deleted.
	pending map[indexEntry]linePosition
}

// inheritedRange is a copy of a range of the previous backup.
type inheritedRange struct {
	Range
	position int32  // in increment.ranges
	removed  bitmap // the content of Range.Removed
}

type linePosition struct {
	keyRange int32 // in increment.ranges
	number   int32 // among the sorted lines, from 0
}

// oldLine is a line of the previous backup.
type oldLine struct {
	indexEntry
	linePosition
}

// Inherit tries to reuse the keys that are the same as in the previous backup. The caller must then add
// exactly the keys in the changes, and all keys of the buckets that the previous backup lacks or excludes.
// If the result is nil, it must add all keys. Inherit must be called before the first key is added.
func (w *Writer) Inherit(ctx context.Context, current *Digests, readSubsectors SubsectorReader) (*Changes, error) {
	if reason := w.reasonNotToInherit(); reason != "" {
		w.SetFullReason(reason)
		return nil, nil
	}
	encoded, _, err := w.readSidecar(ctx, w.previous.Digests)
	if err != nil {
		return nil, w.fallBackToFull(err)
	}
	sectors, ok := current.changedSince(encoded)
	if !ok {
		w.SetFullReason("buckets were created, dropped or reconfigured, or Rondo was upgraded")
		return nil, nil
	}
	expectedLines := w.previous.Keys * int64(len(sectors)) / api.Sectors
	if len(sectors) > maxChangedSectors || expectedLines > maxChangedLines {
		return nil, w.fallBackToFull(errTooManyChanges)
	}
	inc := newIncrement(w.previous)
	lines, err := w.loadLines(ctx, inc.ranges, sectors)
	if err != nil {
		return nil, w.fallBackToFull(err)
	}
	changes := narrowChanges(sectors, lines, readSubsectors)
	if err := inc.addPending(lines, changes); err != nil {
		return nil, w.fallBackToFull(err)
	}

	w.increment = inc
	w.backup.Increments = w.previous.Increments + 1
	w.backup.RemovedBytes = w.previous.RemovedBytes
	w.countInherited()
	return changes, nil
}

// ExtendChanges adds the sectors in which two digests differ to the changes from Inherit. Only history entries may be
// added afterward, and none before. ok is false if the backup must start again, and read all keys.
func (w *Writer) ExtendChanges(ctx context.Context, changes *Changes, before, current *Digests) (ok bool, err error) {
	sectors, ok := current.changedSince(before.encode())
	if !ok {
		return false, nil
	}
	inc := w.increment
	ranges := slices.DeleteFunc(slices.Clone(inc.ranges), func(r *inheritedRange) bool { return !r.HoldsHistory() })
	lines, err := w.loadLines(ctx, ranges, sectors)
	if err != nil {
		return false, w.fallBackToFull(err)
	}
	for _, sectorLines := range lines {
		for _, line := range sectorLines {
			if !changes.Contains(line.subsector()) {
				inc.pending[line.indexEntry] = line.linePosition
				w.Bytes.Add(-line.lineSize())
			}
		}
	}
	changes.addSectors(sectors)
	return true, nil
}

// SetFullReason records why this backup reads all keys. Inherit does so itself. The reason is stored
// unencrypted.
func (w *Writer) SetFullReason(reason string) { w.backup.FullReason = reason }

// fallBackToFull records the reason and returns nil if reading all keys avoids err. Otherwise it returns
// err.
func (w *Writer) fallBackToFull(err error) error {
	switch {
	case errors.As(err, new(*FileError)):
		w.SetFullReason("the metadata of the previous backup is damaged, or the encryption keys have changed")
	case errors.Is(err, errTooManyChanges):
		w.SetFullReason(errTooManyChanges.Error())
	default:
		return err
	}
	return nil
}

// reasonNotToInherit returns why this backup cannot build on the previous one, or "" if it can.
func (w *Writer) reasonNotToInherit() string {
	previous := w.previous
	switch {
	case previous == nil:
		return "there is no previous backup of this cluster to build on"
	case previous.Digests == nil, slices.ContainsFunc(previous.Ranges, func(r Range) bool { return r.Index == nil && !r.Redo }):
		return "the previous backup could not track changes"
	case previous.Increments >= maxIncrements:
		return "the limit of consecutive incremental backups was reached"
	case previous.RemovedBytes*removedBytesRatio > previous.Bytes:
		return "the previous backup holds too many replaced or deleted values"
	}
	files := slices.Collect(maps.Keys(previous.Files()))
	switch {
	case !w.hasFiles(files):
		return "a file of the previous backup is missing or damaged"
	case !w.areYounger(files, maxReuseAge):
		return "the files of the previous backup are too old to be reused"
	}
	return ""
}

func newIncrement(previous *Backup) *increment {
	inc := &increment{pending: map[indexEntry]linePosition{}}
	for _, r := range previous.Ranges {
		if !r.Redo { // the sectors of its keys have changed, and are read again
			inc.ranges = append(inc.ranges, &inheritedRange{Range: r, position: int32(len(inc.ranges))})
		}
	}
	return inc
}

// loadLines reads the indexes and bitmaps of ranges, and returns the lines of the given sectors.
func (w *Writer) loadLines(ctx context.Context, ranges []*inheritedRange, sectors []int) (map[int][]oldLine, error) {
	lines := map[int][]oldLine{}
	if len(sectors) == 0 {
		return lines, nil
	}
	var wanted bitmap
	for _, sector := range sectors {
		wanted.add(sector)
	}
	var mu sync.Mutex // guards lines and count
	count := 0
	err := ForEachParallel(ctx, concurrency, ranges, func(r *inheritedRange) error {
		index, _, err := w.readSidecar(ctx, r.Index)
		if err != nil {
			return err
		}
		r.removed, err = w.codec.readRemoved(ctx, w.store, &r.Range)
		if err != nil {
			return err
		}

		mu.Lock()
		defer mu.Unlock()
		for number := range len(index) / indexEntrySize {
			entry := indexEntry(index[number*indexEntrySize:])
			sector := entry.subsector().Sector()
			if wanted.has(sector) && !r.removed.has(number) {
				lines[sector] = append(lines[sector], oldLine{entry, linePosition{keyRange: r.position, number: int32(number)}})
				count++
			}
		}
		if count > maxChangedLines {
			return errTooManyChanges
		}
		return nil
	})
	return lines, err
}

// addPending records those of the lines that are in the changes.
func (inc *increment) addPending(lines map[int][]oldLine, changes *Changes) error {
	for _, sectorLines := range lines {
		for _, line := range sectorLines {
			if changes.Contains(line.subsector()) {
				inc.pending[line.indexEntry] = line.linePosition
			}
		}
		if len(inc.pending) > maxPendingLines {
			return errTooManyChanges
		}
	}
	return nil
}

// countInherited counts the lines that will not be added again.
func (w *Writer) countInherited() {
	for _, r := range w.increment.ranges {
		if !r.HoldsHistory() {
			w.backup.InheritedKeys += r.Keys
		}
		w.Bytes.Add(r.Bytes)
	}
	for entry, position := range w.increment.pending {
		if !w.increment.ranges[position.keyRange].HoldsHistory() {
			w.backup.InheritedKeys--
		}
		w.Bytes.Add(-entry.lineSize())
	}
	w.Keys.Add(w.backup.InheritedKeys)
}

// keepLine reports whether an inherited range has a line, and then keeps it from being removed.
func (inc *increment) keepLine(entry indexEntry) bool {
	_, found := inc.pending[entry]
	delete(inc.pending, entry)
	return found
}

// finishIncrement removes the lines that were not added again, and puts the inherited ranges into the
// manifest.
func (w *Writer) finishIncrement(ctx context.Context) error {
	modified := map[*inheritedRange]bool{}
	for entry, position := range w.increment.pending {
		r := w.increment.ranges[position.keyRange]
		r.removed.add(int(position.number))
		r.Keys--
		r.Bytes -= entry.lineSize()
		w.backup.RemovedBytes += entry.lineSize()
		modified[r] = true
	}

	ranges := slices.DeleteFunc(w.increment.ranges, func(r *inheritedRange) bool { return r.Keys == 0 })
	err := ForEachParallel(ctx, concurrency, ranges, func(r *inheritedRange) error {
		if !modified[r] {
			return nil
		}
		// It is not encrypted, because both the next backup and a restore must read it.
		content := w.appendNonce(w.codec.EncodeAll(r.removed, nil))
		file, err := w.putFile(ctx, newFile(content), content)
		r.Removed = &file
		return err
	})
	for _, r := range ranges {
		w.backup.Ranges = append(w.backup.Ranges, r.Range)
	}
	return err
}

// SetDigests records the state of the sectors that the keys of this backup correspond to, so that the
// next one can be incremental. All keys must have been added with AddInSubsector. Call it before Close.
func (w *Writer) SetDigests(digests *Digests) { w.digests = digests }

func (w *Writer) writeDigests(ctx context.Context) (err error) {
	if w.digests == nil {
		return nil
	}
	var previous *Sidecar
	if w.previous != nil {
		previous = w.previous.Digests
	}
	w.backup.Digests, err = w.writeSidecar(ctx, previous, w.digests.encode())
	return err
}
