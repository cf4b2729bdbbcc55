package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/rondodb/rondo/cluster/backup/store"
)

// recordEnvelope is the content of a record: a small file in stateDir that is overwritten. A restore needs
// no record, and a damaged one is rebuilt.
type recordEnvelope struct {
	SHA256  string          `json:"sha256"` // of the bytes of Content
	Content json.RawMessage `json:"content"`
}

func writeRecord(ctx context.Context, s store.Store, path string, content any) error {
	text, err := json.Marshal(content)
	if err != nil {
		return fmt.Errorf("encode %s: %w", path, err)
	}
	return s.Put(ctx, path, fmt.Appendf(nil, `{"sha256":%q,"content":%s}`+"\n", checksum(text), text))
}

// readRecord returns nil if the record is missing or damaged, and a *FileError if it is unreadable.
func readRecord[T any](ctx context.Context, s store.Store, path string) (*T, error) {
	text, err := readFile(ctx, s, path)
	if errors.Is(err, errMissing) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var envelope recordEnvelope
	isIntact := json.Unmarshal(text, &envelope) == nil && checksum(envelope.Content) == envelope.SHA256
	if !isIntact {
		return nil, nil
	}
	content := new(T)
	if err := json.Unmarshal(envelope.Content, content); err != nil {
		return nil, fmt.Errorf("decode %s: %w", path, err)
	}
	return content, nil
}
