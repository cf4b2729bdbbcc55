package transfer

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// checkpoint is the content of the file given by --resume, which is saved as JSON.
type checkpoint struct {
	// These identify the import, so that a checkpoint is never applied to a different one.
	Bucket   string `json:"bucket"`
	KeyField string `json:"key_field"`
	Tail     string `json:"tail"` // checksum of the bytes before Offset

	bulk.Checkpoint
}

// load replaces c with the checkpoint at path, after checking that it belongs to the same import
// and input. If the file does not exist, c is unchanged and the import starts at the beginning.
func (c *checkpoint) load(path string, input io.ReaderAt) error {
	content, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read checkpoint: %w", err)
	}

	var saved checkpoint
	if err := json.Unmarshal(content, &saved); err != nil || saved.Offset < 0 || saved.Line < 0 {
		return shell.UsageError(fmt.Errorf("%s is not a checkpoint of an import: remove it to start over", path))
	}
	if saved.Bucket != c.Bucket || saved.KeyField != c.KeyField {
		return shell.UsageError(fmt.Errorf("%s belongs to an import into bucket %q with key field %q: use another file, or remove it to start over", path, saved.Bucket, saved.KeyField))
	}
	if tail, err := tailDigest(input, saved.Offset); err != nil || tail != saved.Tail {
		mismatch := errors.New("the input is not the file that the checkpoint was created for: remove the checkpoint to start over")
		return shell.UsageError(errors.Join(mismatch, err))
	}
	*c = saved
	return nil
}

// save writes the checkpoint atomically, and syncs it.
func (c *checkpoint) save(path string, in io.ReaderAt) (err error) {
	c.Tail, err = tailDigest(in, c.Offset)
	if err != nil {
		return err
	}
	return shell.WriteFileAtomically(path, func(w io.Writer) error { return json.NewEncoder(w).Encode(c) })
}

// tailDigest returns the SHA-256 of the 4 KiB of input that precede offset, in hex.
func tailDigest(input io.ReaderAt, offset int64) (string, error) {
	tail := make([]byte, min(offset, 4<<10))
	if _, err := input.ReadAt(tail, offset-int64(len(tail))); err != nil {
		return "", fmt.Errorf("read input: %w", err)
	}
	return fmt.Sprintf("%x", sha256.Sum256(tail)), nil
}
