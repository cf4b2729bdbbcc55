package disk

import (
	"encoding/binary"
	"hash/crc32"
)

// SyncMark says how far a journal was synced. It is kept outside the journal, because damage there
// can take all later records with it, and no record follows the last fsync.
//
// The mark is written after each fsync, before any write is acknowledged, so it is exact after a kill.
// Only the next probe syncs it. After a power failure it may therefore be older, but is never too high.
type SyncMark struct {
	Journal int64 // file number; 0 if there is no mark
	Bytes   int64
}

// syncMarkLen is the length of an encoded mark: journal(8) bytes(8) CRC-32(4).
const syncMarkLen = 20

// syncMarkStorage is a storage.Storage that has room for a mark.
type syncMarkStorage interface {
	WriteSyncMark(mark []byte) error
	ReadSyncMark(mark []byte) error
}

// writeSyncMark replaces the mark. A failure only leaves an older one, and the probes, which write to
// the same file, report it if it lasts.
func (d *Disk) writeSyncMark(mark SyncMark) {
	files, ok := d.Storage.(syncMarkStorage)
	if !ok {
		return
	}
	b := binary.BigEndian.AppendUint64(make([]byte, 0, syncMarkLen), uint64(mark.Journal))
	b = binary.BigEndian.AppendUint64(b, uint64(mark.Bytes))
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	if err := files.WriteSyncMark(b); err != nil {
		d.Log("write sync mark: " + err.Error())
	}
}

// ReadSyncMark returns the latest mark. One that is damaged or unreadable counts as missing, because
// it holds no data.
func (d *Disk) ReadSyncMark() SyncMark {
	files, ok := d.Storage.(syncMarkStorage)
	if !ok {
		return SyncMark{}
	}
	b := make([]byte, syncMarkLen)
	if err := files.ReadSyncMark(b); err != nil {
		d.Log("read sync mark: " + err.Error())
		return SyncMark{}
	}
	if crc32.ChecksumIEEE(b[:16]) != binary.BigEndian.Uint32(b[16:]) {
		return SyncMark{}
	}
	return SyncMark{Journal: int64(binary.BigEndian.Uint64(b)), Bytes: int64(binary.BigEndian.Uint64(b[8:]))}
}
