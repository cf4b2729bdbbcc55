package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/backup/store"
)

// Reader reads a backup.
type Reader struct {
	store  store.Store
	packer packer
	backup *Backup
}

// NewReader returns a reader of a backup. An encrypted backup needs identities. One that is not
// encrypted refuses them, since the caller evidently expects another backup.
func NewReader(s store.Store, b *Backup, identities Identities) (*Reader, error) {
	if b.Encrypted && len(identities) == 0 {
		return nil, fmt.Errorf("the backup of %s is encrypted: name the file with its private key with --identity", b.Name())
	}
	if !b.Encrypted && len(identities) > 0 {
		return nil, fmt.Errorf("the backup of %s is not encrypted: leave out --identity", b.Name())
	}
	p, err := newPacker(identities)
	return &Reader{s, p, b}, err
}

// Users returns the users in the backup, with their password hashes.
func (r *Reader) Users(ctx context.Context) ([]api.User, error) {
	f := r.backup.Users
	if f == nil {
		return nil, fmt.Errorf("the backup of %s was made without --users", r.backup.Name())
	}
	text, err := r.packer.unpack(ctx, r.store, *f)
	if err != nil {
		return nil, err
	}
	var users []api.User
	if err := json.Unmarshal(text, &users); err != nil {
		return nil, &FileError{f.path(), err}
	}
	return users, nil
}

// Select returns the ranges that may have keys of a bucket; "" = all.
func (r *Reader) Select(bucket string) []*Range {
	var selected []*Range
	for i := range r.backup.Ranges {
		part := &r.backup.Ranges[i]
		if bucket == "" || part.First <= bucket && bucket <= part.Last {
			selected = append(selected, part)
		}
	}
	return selected
}

// Read returns the keys of a range with their buckets and values, in order.
func (r *Reader) Read(ctx context.Context, part *Range) ([]api.Object, error) {
	all, err := r.packer.read(ctx, r.store, part)
	if err != nil {
		return nil, err
	}
	objects := make([]api.Object, 0, len(all))
	for _, line := range slices.SortedFunc(maps.Values(all), bytes.Compare) {
		var o api.Object
		if err := json.Unmarshal(line, &o); err != nil {
			return nil, &FileError{part.File.path(), err}
		}
		objects = append(objects, o)
	}
	return objects, nil
}

// Verify checks all files that backups need, and decodes the keys of the newest one, unless that is
// encrypted and there are no identities. all is sorted from the oldest to the newest. It calls
// failed for each file that is damaged or unreadable, and done after each file.
func Verify(
	ctx context.Context, s store.Store, all []*Backup, identities Identities, done func(File), failed func(*FileError),
) error {
	if len(all) == 0 {
		return nil
	}
	newest := all[len(all)-1]
	var mu sync.Mutex
	check := func(err error) error {
		var d *FileError
		if !errors.As(err, &d) {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		failed(d)
		return nil
	}
	unchecked := map[File]bool{}
	for _, b := range all {
		maps.Copy(unchecked, b.Files())
	}
	if !newest.Encrypted || len(identities) > 0 {
		r, err := NewReader(s, newest, identities)
		if err != nil {
			return err
		}
		parts := r.Select("")
		err = Each(ctx, parallel, parts, func(part *Range) error {
			_, err := r.Read(ctx, part)
			for _, f := range part.files() {
				done(f)
			}
			return check(err)
		})
		if err != nil {
			return err
		}
		for _, part := range parts {
			for _, f := range part.files() {
				delete(unchecked, f)
			}
		}
	}
	return Each(ctx, parallel, slices.SortedFunc(maps.Keys(unchecked), compareFiles),
		func(f File) error {
			_, err := read(ctx, s, f)
			done(f)
			return check(err)
		})
}

// Each calls do for all elements, some of them at the same time, until one fails or ctx ends.
func Each[T any](ctx context.Context, most int, all []T, do func(T) error) error {
	var next atomic.Int64
	var group sync.WaitGroup
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for range min(most, len(all)) {
		group.Go(func() {
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= len(all) {
					return
				}
				if err := do(all[i]); err != nil {
					cancel(err)
				}
			}
		})
	}
	group.Wait()
	return context.Cause(ctx)
}
