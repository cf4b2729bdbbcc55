package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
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
	codec, err := newCodec(identities)
	if err != nil {
		return nil, err
	}
	return &Reader{store: s, codec: codec, backup: b}, nil
}

// Users returns the users in the backup, with their password hashes.
func (r *Reader) Users(ctx context.Context) ([]api.User, error) {
	f := r.backup.Users
	if f == nil {
		return nil, fmt.Errorf("the backup of %s was made without users", r.backup.Name())
	}
	text, err := r.codec.decodeFile(ctx, r.store, *f)
	if err != nil {
		return nil, err
	}
	var users []api.User
	if err := json.Unmarshal(text, &users); err != nil {
		return nil, &FileError{f.path(), err}
	}
	return users, nil
}

// RangesOfBucket returns the ranges that may contain keys of a bucket, or all ranges if bucket is
// empty.
func (r *Reader) RangesOfBucket(bucket string) []*Range {
	var selected []*Range
	for i := range r.backup.Ranges {
		keyRange := &r.backup.Ranges[i]
		spansBucket := keyRange.FirstBucket <= bucket && bucket <= keyRange.LastBucket
		if bucket == "" || spansBucket {
			selected = append(selected, keyRange)
		}
	}
	return selected
}

// ReadRange returns the keys of a range with their buckets and values, grouped by bucket. A damaged or
// unreadable file gives a *FileError.
func (r *Reader) ReadRange(ctx context.Context, keyRange *Range) ([]api.Object, error) {
	lines, err := r.codec.readRange(ctx, r.store, keyRange)
	if err != nil {
		return nil, err
	}
	removed, err := r.codec.readRemoved(ctx, r.store, keyRange)
	if err != nil {
		return nil, err
	}
	objects := make([]api.Object, 0, len(lines))
	for number, line := range slices.SortedFunc(maps.Values(lines), bytes.Compare) {
		if removed.has(number) {
			continue
		}
		var object api.Object
		if err := json.Unmarshal(line, &object); err != nil {
			return nil, &FileError{File: keyRange.File.path(), Err: err}
		}
		objects = append(objects, object)
	}
	return objects, nil
}
