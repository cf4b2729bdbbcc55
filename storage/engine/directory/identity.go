package directory

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/rondodb/rondo/internal/atomicfile"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/vclock"
)

// Identity is the content of node.json.
type Identity struct {
	Format  int         `json:"format"`
	ID      ring.NodeID `json:"id"` // changes only together with Leaving
	Created time.Time   `json:"created"`

	// DatabaseCreated is set once the database exists. If it is missing later, it was lost.
	DatabaseCreated bool `json:"database,omitempty"`

	// Salvage is set when corruption is detected. It is cleared once the database has been repaired and
	// has recorded the data loss itself.
	Salvage *PendingSalvage `json:"salvage,omitempty"`

	// ReadFailures holds the times of the first and the last start in the latest series of starts that
	// failed with an I/O error.
	ReadFailures [2]time.Time `json:"unread,omitzero"`

	// NeedsRebuild is set while the indexes and Merkle trees may not match the objects.
	NeedsRebuild bool `json:"align,omitempty"`

	// NeedsSplit is set while records of an earlier format may hold large values.
	NeedsSplit bool `json:"split,omitempty"`

	// KeepsOrphans is set while parts of large values are kept for a file that may become readable again.
	KeepsOrphans bool `json:"orphans,omitempty"`

	// Starts holds the numbers of the latest starts, newest first; see storage.Store.Starts.
	Starts []uint64 `json:"starts,omitempty"`

	// LastOpened is the last start that was recorded in the database. If the database has an earlier
	// one, it was rolled back without node.json.
	LastOpened uint64 `json:"opened,omitempty"`

	// Leaving means that the database belongs to an earlier ID and must be erased.
	Leaving bool `json:"leaving,omitempty"`

	// CleanShutdown is set by a clean shutdown, and cleared when the next start has opened the database.
	CleanShutdown *CleanShutdown `json:"stopped,omitempty"`

	// FileID is that of node.json when it was written. If the actual one differs, the directory is a
	// copy.
	disk.FileID

	// IsCopy means that the directory is a copy. It is cleared once the database has recorded that.
	IsCopy bool `json:"copied,omitempty"`

	// CopyID is the number of the last start at which IsCopy was set, or 0 if there was none.
	CopyID uint64 `json:"copy_id,omitempty"`

	// Safeguards are those of the last start, or nil if none has recorded them.
	Safeguards *Safeguards `json:"safeguards,omitempty"`
}

// Safeguards records which settings restricted access to the node's data.
type Safeguards struct {
	Secret          bool `json:"secret,omitempty"`           // it had a cluster secret
	LimitsAnonymous bool `json:"limits_anonymous,omitempty"` // --anonymous was none, read or write
}

// HasFormat1 reports whether the database may have records of format 1, which must be converted.
func (i Identity) HasFormat1() bool { return i.Format == 1 || i.Format == convertingFormat }

// PendingSalvage describes a corrupt database, which must be salvaged instead of opened.
type PendingSalvage struct {
	Reason       string `json:"what"`               // the first corruption that was detected
	JournalsOnly bool   `json:"journals,omitempty"` // no other file is known to be corrupt

	// Unreadable means that data with I/O errors counts as corrupt too; see ErrUnreadable.
	Unreadable bool `json:"unreadable,omitempty"`
}

// CleanShutdown describes a clean shutdown. If the files have not changed since, the next start reuses
// the incarnation.
type CleanShutdown struct {
	Incarnation vclock.Actor     `json:"incarnation"`
	FileSizes   map[string]int64 `json:"files,omitempty"` // of the journals and manifests, by name
}

// NewID returns an ID for a new node.
func NewID() ring.NodeID {
	var b [16]byte
	rand.Read(b[:]) // never fails
	return ring.NodeID(hex.EncodeToString(b[:]))
}

// isValidID reports whether id has the form that NewID produces.
func isValidID(id ring.NodeID) bool {
	raw, err := hex.DecodeString(string(id))
	return err == nil && len(raw) == 16 && hex.EncodeToString(raw) == string(id)
}

// readIdentity reads and validates node.json, and detects a copy. It returns nil if the directory is
// new.
func readIdentity(path string) (*Identity, error) {
	file, err := os.Open(filepath.Join(path, identityName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, checkEmpty(path)
	}
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}
	defer file.Close()
	fileID, err := disk.FileIDOf(file)
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}
	content, err := io.ReadAll(file)
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}

	if err := checkFormat(path, content); err != nil {
		return nil, err
	}
	var identity Identity
	if err := json.Unmarshal(content, &identity); err != nil {
		return nil, fmt.Errorf("%w: %s in %s: %w", ErrForeign, identityName, path, err)
	}
	if !isValidID(identity.ID) {
		return nil, fmt.Errorf("%w: %s in %s holds the malformed id %q", ErrForeign, identityName, path, identity.ID)
	}
	identity.IsCopy = identity.IsCopy || identity.FileID != (disk.FileID{}) && identity.Differs(fileID)
	return &identity, nil
}

// CheckFormat returns an error that wraps ErrForeign if path has a node.json that this build cannot
// use. It changes nothing. Every other problem, and a directory without node.json, is left to Open.
func CheckFormat(path string) error {
	if _, err := os.Stat(filepath.Join(path, identityName)); err != nil {
		return nil
	}
	if _, err := readIdentity(path); errors.Is(err, ErrForeign) {
		return err
	}
	return nil
}

// checkFormat checks the format in the content of node.json. It decodes no other field, because those
// may have other types in a later format.
func checkFormat(path string, content []byte) error {
	var header struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(content, &header); err != nil {
		return fmt.Errorf("%w: %s in %s: %w", ErrForeign, identityName, path, err)
	}
	switch {
	case header.Format <= 0 && header.Format != convertingFormat:
		return fmt.Errorf("%w: %s in %s names no format, so it is corrupt or belongs to another program", ErrForeign, identityName, path)
	case header.Format > Format:
		return fmt.Errorf("%w: %s has format %d, but this release reads format %d; it is unchanged: start it with the later release that wrote it", ErrForeign, path, header.Format, Format)
	}
	return nil
}

// checkEmpty returns an error if a directory without node.json has other contents. It then does not
// belong to a node, or has lost its identity.
func checkEmpty(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return fmt.Errorf("read data directory: %w", err)
	}
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), ".") {
			continue // such as .gitkeep, .DS_Store or a volume's .snapshot, or an unfinished node.json
		}
		switch entry.Name() {
		case lockName, identityName + tempSuffix, "lost+found":
		default:
			return fmt.Errorf("%w: %s holds %q but no %s; give the node an empty directory or its own", ErrForeign, path, entry.Name(), identityName)
		}
	}
	return nil
}

// writeIdentity replaces node.json atomically, and sets identity.FileID. The file is on disk when it
// returns.
func (d *Directory) writeIdentity(identity *Identity) error {
	return atomicfile.Write(filepath.Join(d.Path, identityName), func(file *os.File) (err error) {
		identity.FileID, err = disk.FileIDOf(file)
		if err != nil {
			return err
		}
		encoder := json.NewEncoder(file)
		encoder.SetIndent("", "  ")
		return encoder.Encode(identity)
	})
}
