package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"

	"github.com/rondodb/rondo/cluster/backup/store"
)

var fenceName = regexp.MustCompile(`^backups/pruned-([1-9]\d{0,17})\.json$`)

// fence records which manifests Prune knew when it removed data files. A store cannot stop a stalled
// writer from publishing its manifest afterward, so readers use the fence to recognize that manifest.
// The zero value fences nothing.
type fence struct {
	number int64           // the highest that a manifest or a dead writer had at that time
	known  map[string]bool // paths of the manifests whose files were kept
}

func (f fence) path() string { return fmt.Sprintf("%s/pruned-%d.json", manifestDir, f.number) }

// isLate reports whether Prune may have removed files of a manifest. One with a higher number builds on
// a backup that was kept, and its own files did not exist yet.
func (e *CatalogEntry) isLate() bool {
	return e.Number <= e.fence.number && !e.fence.known[e.path]
}

// fenceNumber returns the number in the name of a fence, or 0 for any other file.
func fenceNumber(file store.File) int64 {
	match := fenceName.FindStringSubmatch(file.Name)
	if match == nil {
		return 0
	}
	number, _ := strconv.ParseInt(match[1], 10, 64) // the pattern allows only valid numbers
	return number
}

// readFence reads the newest fence among the files. It ignores an unusable one, which must not prevent
// a restore.
func readFence(ctx context.Context, s store.Store, files []store.File) (fence, error) {
	var f fence
	for _, file := range files {
		f.number = max(f.number, fenceNumber(file))
	}
	if f.number == 0 {
		return fence{}, nil
	}
	text, err := readFile(ctx, s, f.path())
	if err != nil && !errors.As(err, new(*FileError)) {
		return fence{}, err
	}
	isUsable := err == nil && json.Unmarshal(text, &f.known) == nil
	if !isUsable {
		return fence{}, nil
	}
	return f, nil
}

// write stores the fence, and removes older ones.
func (f fence) write(ctx context.Context, s store.Store) error {
	text, err := json.Marshal(f.known)
	if err != nil {
		return fmt.Errorf("encode %s: %w", f.path(), err)
	}
	if err := s.Put(ctx, f.path(), text); err != nil {
		return err
	}
	files, err := s.List(ctx, manifestDir)
	if err != nil {
		return err
	}
	for _, file := range files {
		if number := fenceNumber(file); number == 0 || number >= f.number {
			continue
		}
		if err := s.Remove(ctx, file.Name); err != nil {
			return err
		}
	}
	return nil
}

var errFileRemoved = errors.New("was removed while this backup ran: is another backup writing to the same location?")

// checkFilesExist fails with errFileRemoved unless a store has all files of a backup.
func checkFilesExist(ctx context.Context, s store.Store, b *Backup) error {
	stored, err := listDataFiles(ctx, s)
	if err != nil {
		return err
	}
	for file := range b.Files() {
		if stored[file.path()].Size != file.Size {
			return fmt.Errorf("%s %w", file.path(), errFileRemoved)
		}
	}
	return nil
}
