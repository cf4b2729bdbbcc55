package bulk

import (
	"context"
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/humanize"
)

// Checkpoint records the progress of an import. Every line that ends at or before Offset has been
// stored, or has failed permanently.
type Checkpoint struct {
	Offset int64 `json:"offset"` // bytes of the input that are done
	Line   int64 `json:"line"`   // lines of the input that are done

	Failed   int64            `json:"failed"`             // number of failed lines
	Failures []api.FailedLine `json:"failures,omitempty"` // the first maxRecordedFailures of them
	Sample   *SampleKey       `json:"sample,omitempty"`   // identifies the cluster
}

// SampleKey is a key that the import has stored, with its causal context. It identifies the
// cluster and the generation of the bucket, because any other one rejects that context. In a
// linearizable bucket, the context is a revision, which is valid everywhere, so the key must exist.
type SampleKey struct {
	Key     api.Key   `json:"key"`
	Context string    `json:"context"`
	Expires time.Time `json:"expires,omitzero"`
}

// mustExist reports whether only the presence of the key shows that this is still the same bucket.
func (k *SampleKey) mustExist() bool {
	isRevision := (&api.Value{Version: k.Context}).Revision() != 0
	return isRevision && (k.Expires.IsZero() || time.Now().Before(k.Expires))
}

// CheckSameCluster fails if the completed lines were stored in another cluster, or in this one before
// it was recreated or the bucket was dropped. path names the checkpoint in errors.
func (c *Checkpoint) CheckSameCluster(ctx context.Context, cluster *client.Client, bucket, path string) error {
	if c.Sample == nil {
		return nil
	}
	cluster = cluster.With(client.Options{Context: c.Sample.Context})
	var found *api.Object
	err := retry(ctx, maxAttempts, func() (err error) {
		found, err = cluster.Get(ctx, bucket, string(c.Sample.Key))
		return err
	})
	switch {
	case hasCode(err, api.CodeInvalidArgument):
		return invalid(fmt.Errorf("%s belongs to an import into another cluster, or into this one before it was recreated or the bucket was dropped: use another file, or remove it to start over", path))
	case err != nil:
		return fmt.Errorf("check that %s belongs to this cluster: %w", path, err)
	case len(found.Values) == 0 && c.Sample.mustExist():
		return invalid(fmt.Errorf("%s belongs to an import that has stored the key %s, which this bucket does not have: use another file, or remove it to start over", path, humanize.Quote(string(c.Sample.Key))))
	}
	return nil
}
