package backup

import (
	"context"
	"crypto/sha256"
	"errors"

	"golang.org/x/sync/semaphore"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
)

// redoBuffer is the redo range that a Writer is filling.
type redoBuffer struct {
	Range
	lines lineSet
}

// AddRedo adds the last write of transactions to a key, which deletes it if there are no versions. It may be called
// once for each key, at any time before Close.
func (w *Writer) AddRedo(ctx context.Context, bucket, key string, versions []api.Value) error {
	if w.redo == nil {
		w.redo = &redoBuffer{Range: Range{Redo: true, FirstBucket: bucket}, lines: lineSet{}}
	}
	line := w.backup.appendLine(nil, bucket, key, versions)
	r := w.redo
	r.lines[lineKeyPrefix(line)] = line
	r.FirstBucket = min(r.FirstBucket, bucket)
	r.LastBucket = max(r.LastBucket, bucket)
	r.Keys++
	r.Bytes += int64(len(line))
	if r.Bytes < 1<<w.rangeBits {
		return nil
	}
	return w.flushRedo(ctx)
}

func (w *Writer) flushRedo(ctx context.Context) error {
	r := w.redo
	if r == nil {
		return nil
	}
	w.redo = nil
	w.ranges = append(w.ranges, new(r.Range))
	return w.writeRange(ctx, w.ranges[len(w.ranges)-1], r.lines, r.lines.sortedBytes())
}

// lineID identifies the bucket and key of a line, in less memory than their names.
type lineID [16]byte

func newLineID(keyPrefix string) lineID {
	sum := sha256.Sum256([]byte(keyPrefix))
	return lineID(sum[:len(lineID{})])
}

// redoKeys is the set of keys in the redo ranges of a backup.
type redoKeys struct {
	loading  *semaphore.Weighted // held while the others are loaded; afterward they are immutable
	keys     map[lineID]bool
	failures map[*Range]error // of the ranges whose keys are unknown, which must therefore not be restored
}

// loadRedoKeys fills r.redo, unless that has been done.
func (r *Reader) loadRedoKeys(ctx context.Context) error {
	if err := r.redo.loading.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.redo.loading.Release(1)
	if r.redo.keys != nil {
		return nil
	}
	keys := map[lineID]bool{}
	r.redo.failures = map[*Range]error{}
	for _, keyRange := range r.RangesOfBucket("") {
		if !keyRange.Redo {
			continue
		}
		memory := r.memory.NewGrant("")
		lines, err := r.codec.readRange(budget.WithGrant(ctx, &memory), r.store, keyRange)
		memory.Release()
		if errors.As(err, new(*FileError)) {
			r.redo.failures[keyRange] = err
		} else if err != nil {
			return err
		}
		for keyPrefix := range lines {
			keys[newLineID(keyPrefix)] = true
		}
	}
	r.redo.keys = keys
	return nil
}

// replaces reports whether a redo range has a later state of the key of a line in another range.
func (k *redoKeys) replaces(keyRange *Range, line []byte) bool {
	return len(k.keys) > 0 && !keyRange.Redo && k.keys[newLineID(lineKeyPrefix(line))]
}

// LacksRedoOf reports whether a redo range that may have keys of a bucket is damaged or unreadable. The other
// ranges may then have outdated values for it. It is valid once ForEachBatch has produced a batch.
func (r *Reader) LacksRedoOf(bucket string) bool {
	for keyRange := range r.redo.failures {
		if keyRange.spansBucket(bucket) && r.backup.Buckets[bucket].Consistency == api.Linearizable {
			return true
		}
	}
	return false
}
