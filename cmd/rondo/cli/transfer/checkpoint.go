package transfer

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// loadCheckpoint reads the file given by --resume. It returns nil if that does not exist.
func loadCheckpoint(path string) (*bulk.Checkpoint, error) {
	file, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read checkpoint: %w", err)
	}
	defer file.Close()

	var saved bulk.Checkpoint
	if err := json.NewDecoder(file).Decode(&saved); err != nil || saved.Digest == "" || saved.Stored < 0 {
		return nil, shell.UsageError(fmt.Errorf("%s is not a checkpoint of an import, or is one of an earlier version, which cannot be verified: use another file, or remove it to start over", path))
	}
	return &saved, nil
}

func saveCheckpoint(path string, c bulk.Checkpoint) error {
	return shell.WriteFileAtomically(path, func(w io.Writer) error { return json.NewEncoder(w).Encode(c) })
}
