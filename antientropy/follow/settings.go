package follow

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"reflect"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/quorum"
)

// adoptAll gives all buckets the settings that they have there.
func (j *job) adoptAll(ctx context.Context) error {
	var there api.Buckets
	err := j.source.Do(ctx, client.Request{
		Path: "/v1/buckets", Timed: true, Query: url.Values{"cluster": {j.link.Cluster}},
	}, &there)
	if err != nil {
		return fmt.Errorf("read the settings of %s: %w", j.link.Name, explain(err))
	}
	j.mu.Lock()
	clear(j.adopted)
	clear(j.refused)
	j.mu.Unlock()
	var failed error
	for bucket, settings := range there.All() {
		_, set := there.Buckets[bucket]
		if !set && reflect.DeepEqual(j.config.Settings(bucket), settings) {
			continue // the node may not know yet what was set a moment ago: see adopt
		}
		if err := j.adoptAs(ctx, bucket, settings); err != nil {
			failed = err
		}
	}
	j.problem("adopt", failed)
	return ctx.Err()
}

// adopt gives a bucket the settings that it has there, for some decide what its keys mean.
func (j *job) adopt(ctx context.Context, bucket string) error {
	j.mu.Lock()
	known, refused := j.adopted[bucket], j.refused[bucket]
	j.mu.Unlock()
	if known || refused != nil {
		return refused
	}
	var there api.BucketSettings
	for i := range j.link.Nodes { // some may not know yet what was set a moment ago
		err := j.source.Prefer(i).Do(ctx, client.Request{
			Path: "/v1/buckets/" + url.PathEscape(bucket), Timed: true,
			Query: url.Values{"cluster": {j.link.Cluster}},
		}, &there)
		if err != nil {
			return explain(err)
		}
		if !reflect.DeepEqual(there.Bucket, api.DefaultBucket) {
			break
		}
	}
	return j.adoptAs(ctx, bucket, there.Bucket)
}

// adoptAs changes the settings of a bucket. Where keys keep that from being done, they stay as they
// are, and the copy is not whole.
func (j *job) adoptAs(ctx context.Context, bucket string, settings api.Bucket) error {
	var err error
	if here := j.config.Settings(bucket); !reflect.DeepEqual(here, settings) {
		if err = j.config.SetUp(ctx, bucket, settings); err != nil {
			err = fmt.Errorf("give bucket %s the settings that it has in %s: %w", bucket,
				j.link.Name, err)
		}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case err == nil:
		j.adopted[bucket] = true
	case isRefusal(err):
		if j.refused[bucket] == nil {
			j.resets++ // what this comparison finds is not everything
		}
		j.refused[bucket] = err
	}
	return err
}

// isRefusal reports whether a bucket cannot have some settings, however often that is tried.
func isRefusal(err error) bool {
	var e *quorum.Error
	return errors.As(err, &e) && (e.Code == quorum.CodeConflict || e.Code == quorum.CodeInvalid)
}
