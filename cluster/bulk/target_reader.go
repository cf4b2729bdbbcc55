package bulk

import (
	"context"
	"iter"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/budget"
)

// targetReader reads the keys that a restore or copy is about to write. Their current values may be far
// larger than the new ones, so it holds one response at a time, and asks for few keys while they are
// large. It is safe for concurrent use.
type targetReader struct {
	turn   chan struct{} // has an element during a read; guards the other fields
	bucket string        // of the last read
	window budget.Window // for that bucket
}

func newTargetReader() *targetReader { return &targetReader{turn: make(chan struct{}, 1)} }

// getAll is like client.Client.GetAll, but its caller retries after overload.
func (r *targetReader) getAll(ctx context.Context, c *client.Client, bucket string, keys []string) iter.Seq2[*api.Object, error] {
	return func(yield func(*api.Object, error) bool) {
		r.turn <- struct{}{}
		defer func() { <-r.turn }()
		if bucket != r.bucket {
			r.bucket = bucket
			r.window = budget.Window{}
		}

		size := 0             // of the last key that could be read; the estimate for one that could not
		var unreachable error // once it is set, further requests would only time out too
		for len(keys) > 0 && unreachable == nil {
			count := min(len(keys), r.window.Next(api.MaxBatchBytes, api.MaxBatch))
			for object, err := range c.WithoutOverloadRetries().GetAll(ctx, bucket, keys[:count]) {
				switch {
				case err == nil:
					size = dataSize(object.Values)
				case isNoResponse(err):
					unreachable = err
				}
				r.window.Observe(size)
				if !yield(object, err) {
					return
				}
			}
			keys = keys[count:]
		}
		for _, key := range keys {
			if !yield(&api.Object{Bucket: bucket, Key: api.Key(key)}, unreachable) {
				return
			}
		}
	}
}
