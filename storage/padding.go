package storage

import (
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/storage/record"
)

// A scan loads the whole block in which its range ends, from every table. The objects follow the change logs, the
// hints follow the field indexes, and the cluster's layout follows the listing index. So a scan of a few names could
// load one of the largest values from each table. A padding record before the value's key space ends that block first.

// minPaddedMemtable is the size in bytes below which padding would take too much of each memtable. Only volumes of
// less than about 200 MiB have such memtables.
const minPaddedMemtable = 256 << 10

// memtablePaddingBytes is more than padNewMemtable adds to a batch.
const memtablePaddingBytes = int64(len(record.PaddedSpaces)+1) * tableBlockSize

// padding fills a block of a table. It is never modified.
var padding [tableBlockSize]byte

// putWithPadding adds a record to a batch, and a padding record if the value is large. Both then reach the same table
// of level 0. The key must be in one of record.PaddedSpaces, unless the value is small.
func putWithPadding(batch *leveldb.Batch, dbKey, value []byte) {
	if len(value) >= largeObject {
		batch.Put(record.PaddingKey(dbKey[0]), padding[:])
	}
	batch.Put(dbKey, value)
}

// padNewMemtable adds all padding records to the first small batch after goleveldb has begun a memtable, which it
// does together with a journal. A compaction can move the padding out of a level and leave large values behind, so
// the records that are merged into that level later must bring their own. A large batch is left alone, because
// goleveldb would copy it to make room.
func (d *database) padNewMemtable(batch *leveldb.Batch) {
	journal := d.disk.NewestJournal()
	if d.paddedJournal.Load() == journal {
		return
	}
	if len(batch.Dump()) >= largeObject || d.backlog.memtableBytes < minPaddedMemtable {
		return
	}
	// A table with padding overlaps all of level 1, so even that of an idle store would need much space to compact.
	if d.volume.isLow() {
		return
	}
	d.paddedJournal.Store(journal) // concurrent batches may all be padded, which is harmless
	for _, space := range record.PaddedSpaces {
		batch.Put(record.PaddingKey(space), padding[:])
	}
}
