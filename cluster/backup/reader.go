package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/semaphore"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/budget"
)

// The errors of NewReader if the identities do not suit the backup.
var (
	ErrEncrypted    = errors.New("is encrypted")
	ErrNotEncrypted = errors.New("is not encrypted")
)

// Reader reads one backup. It is safe for concurrent use.
type Reader struct {
	store  store.Store
	codec  codec
	backup *Backup
	memory *budget.Stage
	redo   redoKeys
}

// NewReader returns a reader for a backup. An encrypted backup requires identities. An unencrypted
// one rejects them, because the caller evidently expects a different backup.
func NewReader(s store.Store, b *Backup, identities Identities) (*Reader, error) {
	if b.Encrypted && len(identities) == 0 {
		return nil, fmt.Errorf("the backup of %s %w", b.Name(), ErrEncrypted)
	}
	if !b.Encrypted && len(identities) > 0 {
		return nil, fmt.Errorf("the backup of %s %w", b.Name(), ErrNotEncrypted)
	}
	if b.Encrypted && b.hasUnencryptedData() {
		return nil, fmt.Errorf("the backup of %s claims to be encrypted, but has unencrypted data: Rondo did not write its manifest", b.Name())
	}
	codec, err := newCodec(identities)
	if err != nil {
		return nil, err
	}
	reader := &Reader{store: s, codec: codec, backup: b, memory: budget.NewStage("backup_memory", rangeMemory)}
	reader.redo.loading = semaphore.NewWeighted(1)
	return reader, nil
}

// RangesOfBucket returns the ranges that may contain keys of a bucket, or all ranges if bucket is
// empty.
func (r *Reader) RangesOfBucket(bucket string) []*Range {
	var selected []*Range
	for i := range r.backup.Ranges {
		keyRange := &r.backup.Ranges[i]
		if bucket == "" || keyRange.spansBucket(bucket) {
			selected = append(selected, keyRange)
		}
	}
	return selected
}

// ForEachBatch passes the keys of a range to process, with their buckets and values, grouped by bucket and
// up to api.MaxBatch at a time. It waits while concurrent calls use too much memory, so process must not
// read another range. A damaged or unreadable file gives a *FileError.
func (r *Reader) ForEachBatch(ctx context.Context, keyRange *Range, process func([]api.Object) error) error {
	if err := r.loadRedoKeys(ctx); err != nil {
		return err
	}
	if err := r.redo.failures[keyRange]; err != nil {
		return err
	}
	memory := r.memory.NewGrant("")
	defer memory.Release()
	lines, err := r.readCurrentLines(budget.WithGrant(ctx, &memory), keyRange)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(lines, api.MaxBatch) {
		objects := make([]api.Object, len(batch))
		for i, line := range batch {
			if err := json.Unmarshal(line, &objects[i]); err != nil {
				return &FileError{File: keyRange.File.path(), Err: err}
			}
		}
		clear(batch) // frees the text before the last batch is processed
		objects = slices.DeleteFunc(objects, func(o api.Object) bool {
			return len(o.Values) == 0 || slices.Contains(r.backup.Dropped, o.Bucket)
		})
		if err := process(objects); err != nil {
			return err
		}
	}
	return nil
}

// readCurrentLines returns the sorted lines of a range, without those that were removed or replaced.
func (r *Reader) readCurrentLines(ctx context.Context, keyRange *Range) ([][]byte, error) {
	lines, err := r.codec.readRange(ctx, r.store, keyRange)
	if err != nil {
		return nil, err
	}
	removed, err := r.codec.readRemoved(ctx, r.store, keyRange)
	if err != nil {
		return nil, err
	}
	current := make([][]byte, 0, len(lines))
	for number, line := range lines.sorted() {
		if !removed.has(number) && !r.redo.replaces(keyRange, line) {
			current = append(current, line)
		}
	}
	return current, nil
}
