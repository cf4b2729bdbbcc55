package storage

import (
	"bytes"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/storage/format1"
	"github.com/rondodb/rondo/storage/record"
)

// convertFormat1 converts all records in place. node.json gets the current format only after they are on
// disk, so a start that is interrupted leaves the rest to the next one.
func (s *Store) convertFormat1() error {
	s.log.Info("converting the data directory from format 1")
	// A ring that cannot be converted must leave the directory usable for the build that wrote it.
	err := s.db.scan(record.KeySpaceRange(record.SpaceFormerCallerMetadata), func(dbKey, value []byte) error {
		_, err := format1.Convert(dbKey, value)
		return err
	})
	if err != nil {
		return err
	}
	if err := s.dir.RecordConversion(); err != nil {
		return err
	}

	for _, space := range []byte{record.SpaceData, record.SpaceHint, record.SpaceFormerCallerMetadata} {
		if err := s.convertKeySpace(space); err != nil {
			return err
		}
	}
	// Digests have changed, so this forces a rebuild of the Merkle trees. It also syncs the earlier writes.
	return s.db.putSynced(record.MetadataKey(record.MetaTreeGeneration), nil)
}

// convertKeySpace converts the records of one key space.
func (s *Store) convertKeySpace(space byte) error {
	var batch leveldb.Batch
	err := s.db.scan(record.KeySpaceRange(space), func(dbKey, value []byte) error {
		converted, err := format1.Convert(dbKey, value)
		if err != nil {
			return fmt.Errorf("record %x: %w", dbKey[:min(len(dbKey), 9)], err)
		}
		if !bytes.Equal(converted, value) {
			batch.Put(dbKey, converted)
		}
		if len(batch.Dump()) < s.cfg.WriteBuffer/4 {
			return nil
		}
		defer batch.Reset()
		return s.db.write(&batch)
	})
	if err != nil {
		return err
	}
	return s.db.write(&batch)
}
