package transfer

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// checkpoint records the progress of an import. It is saved as JSON in the file given by --resume.
// Every line that ends at or before Offset has been stored, or has failed permanently.
type checkpoint struct {
	// These identify the import, so that a checkpoint is never applied to a different one.
	Bucket   string `json:"bucket"`
	KeyField string `json:"key_field"`

	Offset int64  `json:"offset"` // bytes of the input that are done
	Line   int64  `json:"line"`   // lines of the input that are done
	Tail   string `json:"tail"`   // checksum of the bytes before Offset, which identifies the input

	Failed   int64            `json:"failed"`             // number of failed lines
	Failures []failedLine     `json:"failures,omitempty"` // the first maxRecordedFailures of them
	Sample   *clusterProbeKey `json:"sample,omitempty"`   // identifies the cluster
}

// clusterProbeKey is a key that the import has stored, with its causal context. It identifies the
// cluster and the generation of the bucket, because any other one rejects that context. In a
// linearizable bucket, the context is a revision, which is valid everywhere, so the key must exist.
type clusterProbeKey struct {
	Key     api.Key   `json:"key"`
	Context string    `json:"context"`
	Expires time.Time `json:"expires,omitzero"`
}

// mustExist reports whether only the presence of the key shows that this is still the same bucket.
func (k *clusterProbeKey) mustExist() bool {
	isRevision := (&api.Value{Version: k.Context}).Revision() != 0
	return isRevision && (k.Expires.IsZero() || time.Now().Before(k.Expires))
}

// failedLine is a line that can never be stored.
type failedLine struct {
	Line  int64  `json:"line"`
	Key   string `json:"key,omitempty"`
	Error string `json:"error"`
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

// checkSameCluster fails if the completed lines were stored in another cluster, or in this one before
// it was rebuilt or the bucket was dropped. path is used only in the error message.
func (c *checkpoint) checkSameCluster(ctx context.Context, cluster *client.Client, path string) error {
	if c.Sample == nil {
		return nil
	}
	cluster = cluster.With(client.Options{Context: c.Sample.Context})
	var found *api.Object
	err := retry(ctx, maxAttempts, func() (err error) {
		found, err = cluster.Get(ctx, c.Bucket, string(c.Sample.Key))
		return err
	})
	switch {
	case hasCode(err, api.CodeInvalidArgument):
		return shell.UsageError(fmt.Errorf("%s belongs to an import into another cluster, or into this one before it was rebuilt or the bucket was dropped: use another file, or remove it to start over", path))
	case err != nil:
		return fmt.Errorf("check that %s belongs to this cluster: %w", path, err)
	case len(found.Values) == 0 && c.Sample.mustExist():
		return shell.UsageError(fmt.Errorf("%s belongs to an import that has stored the key %s, which this bucket does not have: use another file, or remove it to start over", path, shell.Quote(string(c.Sample.Key))))
	}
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
