package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"

	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/storage/format1"
)

// The names of the files that belong to backups. Any other file is never read or removed.
var (
	manifestName = regexp.MustCompile(`^backups/(\d{4}-\d\d-\d\dT\d\d-\d\d-\d\dZ)-([1-9]\d*)\.json$`)
	dataName     = regexp.MustCompile(`^data/[0-9a-f]{64}\.zst(\.age)?$`)
)

var errNoManifest = errors.New("it is not a manifest")

// manifestEnvelope is the content of a manifest file. Later formats must keep it, and the field "format"
// in Backup, so that every release can tell a later manifest from a damaged one.
type manifestEnvelope struct {
	SHA256 string          `json:"sha256"` // of the bytes of Backup
	Backup json.RawMessage `json:"backup"`
}

func encodeManifest(b *Backup) ([]byte, error) {
	text, err := json.Marshal(b)
	if err != nil {
		return nil, fmt.Errorf("encode manifest: %w", err)
	}
	return fmt.Appendf(nil, `{"sha256":%q,"backup":%s}`+"\n", checksum(text), text), nil
}

// decodeManifest checks and decodes the content of the manifest file with this name.
func decodeManifest(name string, text []byte) (*Backup, error) {
	var e manifestEnvelope
	if err := json.Unmarshal(text, &e); err != nil {
		return nil, err
	}
	isBare := e.Backup == nil
	if isBare {
		e.Backup = text
	} else if checksum(e.Backup) != e.SHA256 {
		return nil, errChecksum
	}

	// The format is decoded first, because the other fields may have other types in a later one.
	var header struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(e.Backup, &header); err != nil {
		return nil, err
	}
	if header.Format < bareManifestFormat || isBare != (header.Format == bareManifestFormat) {
		return nil, errNoManifest
	}
	if header.Format > manifestFormat {
		return nil, fmt.Errorf("%w by this version of rondo: use the later one that wrote it", store.ErrUnreadable)
	}

	b := &Backup{}
	if err := json.Unmarshal(e.Backup, b); err != nil {
		return nil, err
	}
	if b.path() != name {
		return nil, fmt.Errorf("it was renamed from %s", b.path())
	}
	if isBare {
		for _, settings := range b.Buckets {
			for i, index := range settings.Index {
				settings.Index[i] = format1.ConvertIndex(index)
			}
		}
	}
	return b, nil
}
