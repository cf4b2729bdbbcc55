package backup

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/rondodb/rondo/api"
)

// AddUsers adds the users of the cluster with unsealed password hashes. It may be called once, before Close.
func (w *Writer) AddUsers(ctx context.Context, users []api.User) (err error) {
	w.backup.Users, err = w.putJSON(ctx, users)
	return err
}

// AddSealedUsers adds the users as a node has sealed them. It may be called once, before Close.
func (w *Writer) AddSealedUsers(ctx context.Context, users api.SealedUsers) (err error) {
	if users.Sealed == nil {
		w.backup.NoUsersExist = true
		return nil
	}
	w.backup.SealedUsers, err = w.putJSON(ctx, users)
	return err
}

// MarkUsersOmitted records that the cluster has users, but the backup does not.
func (w *Writer) MarkUsersOmitted() { w.backup.UsersOmitted = true }

func (w *Writer) putJSON(ctx context.Context, users any) (*File, error) {
	text, err := json.Marshal(users)
	if err != nil {
		return nil, fmt.Errorf("encode users: %w", err)
	}
	f, err := w.encryptAndPutFile(ctx, w.codec.EncodeAll(text, nil))
	return &f, err
}

// Users returns the content of Backup.Users, or nil if there is none.
func (r *Reader) Users(ctx context.Context) (users []api.User, err error) {
	err = r.readJSON(ctx, r.backup.Users, &users)
	return users, err
}

// SealedUsers returns the content of Backup.SealedUsers, or the zero value if there is none.
func (r *Reader) SealedUsers(ctx context.Context) (users api.SealedUsers, err error) {
	err = r.readJSON(ctx, r.backup.SealedUsers, &users)
	return users, err
}

func (r *Reader) readJSON(ctx context.Context, f *File, users any) error {
	if f == nil {
		return nil
	}
	text, err := r.codec.decodeFile(ctx, r.store, *f)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, users); err != nil {
		return &FileError{f.path(), err}
	}
	return nil
}

// userFiles returns the files that hold users.
func (b *Backup) userFiles() (files []File) {
	for _, f := range []*File{b.Users, b.SealedUsers} {
		if f != nil {
			files = append(files, *f)
		}
	}
	return files
}
