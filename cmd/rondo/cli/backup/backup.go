// Package backup is the format of backups: what is in their files, and how to write, read, check
// and remove them. It knows nothing of clusters.
//
// The keys of a cluster, bucket by bucket and in the order in which nodes list them, are cut into
// ranges of some 4 MiB. Where a range ends depends on its last key alone, so that a change moves no
// other end. Each range is a file of lines like those of "rondo export". If few keys of a range
// have changed since the last backup, the new one refers to the same file, and to a small one with
// the changes. All these files are compressed, optionally encrypted, and named after the SHA-256 of
// their bytes. The manifest, which lists the ranges, is written last: without it there is no backup.
package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/backup/store"
)

// Folders and names in a store.
const (
	manifests    = "backups"
	data         = "data"
	manifestEnd  = ".json"
	dataEnd      = ".zst"
	encryptedEnd = ".age"                 // follows dataEnd
	nameFormat   = "2006-01-02T15-04-05Z" // of a manifest: when it was complete; its number follows
	format       = 2                      // of the manifests; a program refuses those of later ones
)

// Backup is the manifest of a backup. It is never encrypted.
type Backup struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"` // as in api.LastBackup
	// Number is one more than that of the manifest before, even a damaged one, whatever the clocks say.
	Number int64 `json:"number"`
	// A backup has each key as it was at some moment between these two.
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended"`

	Keys    int64                 `json:"keys"`
	Bytes   int64                 `json:"bytes"` // of the lines of all keys
	Buckets map[string]api.Bucket `json:"buckets"`
	Ranges  []Range               `json:"ranges"`

	Encrypted bool  `json:"encrypted,omitempty"` // whether its files are
	Users     *File `json:"users,omitempty"`     // a JSON list of api.User; nil = not backed up

	// MayMissWrites is set if the keys were read from too few replicas to include every acknowledged write.
	MayMissWrites bool `json:"may_miss_writes,omitempty"`
}

// Range is a part of the keys.
type Range struct {
	// Cut names the last key of the range before it, and its own.
	Cut   string `json:"cut"`
	First string `json:"first_bucket"`
	Last  string `json:"last_bucket"`
	Keys  int64  `json:"keys"`
	Bytes int64  `json:"bytes"` // of its lines
	Sum   string `json:"sum"`   // SHA-256 of its lines, salted if File is encrypted

	File    File  `json:"file"`
	Changes *File `json:"changes,omitempty"` // lines that replace or delete some of File
	// ChangeBytes is the total size of all files with changes that were written since File.
	ChangeBytes int64 `json:"spent,omitempty"`
}

// File refers to a data file, which holds the lines of a range, changes to them, or the users.
type File struct {
	Name      string `json:"name"` // SHA-256 of its bytes
	Size      int64  `json:"size"`
	Encrypted bool   `json:"encrypted,omitempty"`
}

func (f File) path() string {
	if f.Encrypted {
		return data + "/" + f.Name + dataEnd + encryptedEnd
	}
	return data + "/" + f.Name + dataEnd
}

// files returns the files of a range.
func (r *Range) files() []File {
	if r.Changes == nil {
		return []File{r.File}
	}
	return []File{r.File, *r.Changes}
}

// Name returns the time when the backup was complete, as users write it.
func (b *Backup) Name() string { return b.Ended.UTC().Format(time.RFC3339) }

// Files returns the files of a backup. Several backups may share them.
func (b *Backup) Files() map[File]bool {
	all := map[File]bool{}
	if b.Users != nil {
		all[*b.Users] = true
	}
	for i := range b.Ranges {
		for _, f := range b.Ranges[i].files() {
			all[f] = true
		}
	}
	return all
}

// packer compresses whole files. Its methods may run at the same time.
type packer struct {
	*zstd.Encoder
	*zstd.Decoder
	identities Identities // for reading encrypted files
}

// rangeWindow is how far back the compression looks: a whole range.
const rangeWindow = 1 << rangeBits

func newPacker(identities Identities) (packer, error) {
	in, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(parallel),
		zstd.WithWindowSize(rangeWindow))
	if err != nil {
		return packer{}, fmt.Errorf("pack: %w", err)
	}
	out, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(parallel))
	if err != nil {
		return packer{}, fmt.Errorf("unpack: %w", err)
	}
	return packer{in, out, identities}, nil
}

// FileError is the error for a file that cannot be used. The file is either damaged, which means
// missing or not what was written, or unreadable.
type FileError struct {
	File string // its name in the store
	Err  error
}

func (e *FileError) Error() string {
	if e.Unreadable() {
		return fmt.Sprintf("%s: %v", e.File, e.Err)
	}
	return fmt.Sprintf("%s is damaged: %v", e.File, e.Err)
}

// Unwrap returns what is wrong.
func (e *FileError) Unwrap() error { return e.Err }

// Unreadable reports whether the content of the file is unknown, and so may be intact.
func (e *FileError) Unreadable() bool { return errors.Is(e.Err, store.ErrUnreadable) }

var errMissing = errors.New("it is missing")

var errSum = errors.New("it does not have the SHA-256 that it should")

// get reads the bytes of a file. It returns a *FileError if the file is missing or unreadable.
func get(ctx context.Context, s store.Store, path string) ([]byte, error) {
	content, err := s.Get(ctx, path)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return nil, &FileError{path, errMissing}
	case errors.Is(err, store.ErrUnreadable):
		return nil, &FileError{path, err}
	}
	return content, err
}

// read reads the bytes of a data file, and checks them.
func read(ctx context.Context, s store.Store, f File) ([]byte, error) {
	packed, err := get(ctx, s, f.path())
	if err != nil {
		return nil, err
	}
	if sum(packed) != f.Name {
		return nil, &FileError{f.path(), errSum}
	}
	return packed, nil
}

func sum(b []byte) string {
	digest := sha256.Sum256(b)
	return hex.EncodeToString(digest[:])
}

// contents are lines by their keys. A line without values says that the key was deleted.
type contents map[string][]byte

// unpack reads, decrypts and decompresses a file.
func (p packer) unpack(ctx context.Context, s store.Store, f File) ([]byte, error) {
	packed, err := read(ctx, s, f)
	if err != nil {
		return nil, err
	}
	if f.Encrypted {
		packed, err = p.identities.decrypt(f, packed)
		if err != nil {
			return nil, err
		}
	}
	text, err := p.DecodeAll(packed, nil)
	if err != nil {
		return nil, &FileError{f.path(), err}
	}
	return text, nil
}

// lines reads the lines of a file.
func (p packer) lines(ctx context.Context, s store.Store, f File) (contents, error) {
	text, err := p.unpack(ctx, s, f)
	if err != nil {
		return nil, err
	}
	all := contents{}
	for line := range bytes.Lines(text) {
		all[keyOf(line)] = line
	}
	return all, nil
}

// read reads the lines of a range as they were when it was written.
func (p packer) read(ctx context.Context, s store.Store, r *Range) (contents, error) {
	all, err := p.lines(ctx, s, r.File)
	if err != nil {
		return nil, err
	}
	if r.File.Encrypted {
		// Such a range has no changes to apply, and only the writer knows the salt of its sum.
		return all, nil
	}
	if r.Changes != nil {
		changes, err := p.lines(ctx, s, *r.Changes)
		if err != nil {
			return nil, err
		}
		for key, line := range changes {
			all[key] = line
			if isDeleted(line) {
				delete(all, key)
			}
		}
	}
	if sum(all.text()) != r.Sum {
		return nil, &FileError{r.File.path(), errors.New("with its changes, it does not give the keys that it should")}
	}
	return all, nil
}

// text returns all lines, in the order of their bytes.
func (c contents) text() []byte {
	return bytes.Join(slices.SortedFunc(maps.Values(c), bytes.Compare), nil)
}

const values = `,"values":`

// appendLine appends the line of a key.
func appendLine(b []byte, bucket, key string, versions []api.Value) []byte {
	b = api.AppendString(append(b, `{"bucket":`...), bucket)
	b = append(api.AppendKey(append(b, `,"key":`...), key), values...)
	return append(api.AppendVersions(b, versions), "}\n"...)
}

// keyOf returns the beginning of a line, which names its bucket and key. Inside of strings, quotes
// have a backslash, so nothing else looks like the values.
func keyOf(line []byte) string {
	key, _, found := bytes.Cut(line, []byte(values))
	if !found {
		key = bytes.TrimSuffix(line, []byte("}\n"))
	}
	return string(key)
}

// deleted returns the line that says that a key was deleted.
func deleted(key string) []byte { return []byte(key + "}\n") }

func isDeleted(line []byte) bool { return !bytes.Contains(line, []byte(values)) }

// path returns the name of the manifest in a store.
func (b *Backup) path() string {
	return fmt.Sprintf("%s/%s-%d%s", manifests, b.Ended.UTC().Format(nameFormat), b.Number, manifestEnd)
}

// compareFiles orders files by name.
func compareFiles(a, b File) int { return cmp.Compare(a.Name, b.Name) }
