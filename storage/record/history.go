package record

import (
	"encoding/binary"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/past"
)

// AppendHistoryKey appends the key under which an entry of a history bucket is in the index of changes.
func AppendHistoryKey(dst []byte, partition int, bucket, name string) []byte {
	return append(appendHistoryTime(dst, partition, bucket, past.ParseID(name).Until), name...)
}

func appendHistoryTime(dst []byte, partition int, bucket string, until uint64) []byte {
	dst = AppendBucketAndName(AppendPartitionPrefix(dst, SpaceHistory, partition), bucket, "")
	return binary.BigEndian.AppendUint64(dst, until)
}

// HistoryRange returns the key range of the changes with times in [from, to), in one partition of a history bucket.
func HistoryRange(partition int, bucket string, from, to uint64) *util.Range {
	return &util.Range{Start: appendHistoryTime(nil, partition, bucket, from), Limit: appendHistoryTime(nil, partition, bucket, to)}
}

// ParseHistoryKey is the inverse of AppendHistoryKey, without the partition.
func ParseHistoryKey(dbKey []byte) (until uint64, bucket, name string, err error) {
	bucket, rest, err := ParseBucketAndName(dbKey[min(len(dbKey), 3):])
	if err != nil || len(rest) < 8 || !past.IsValidName(rest[8:]) {
		return 0, "", "", malformedKeyError(dbKey)
	}
	return past.ParseID(rest).Until, bucket, rest[8:], nil
}

// HistorySize returns the value of a record in the index of changes: the size of its entry in bytes.
func HistorySize(size int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(size)) }

// ParseHistorySize is the inverse of HistorySize.
func ParseHistorySize(value []byte) (int, error) {
	if len(value) != 4 {
		return 0, fmt.Errorf("%w: size %x of a history entry", disk.ErrCorrupt, value)
	}
	return int(binary.BigEndian.Uint32(value)), nil
}
