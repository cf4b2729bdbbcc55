package bulk

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
)

// errPartialList is a lost quorum, so it is retried and gets the same advice.
var errPartialList = &client.Error{Problem: api.Problem{
	Status: http.StatusServiceUnavailable,
	Code:   api.CodeQuorumUnavailable,
	Detail: "some buckets may be missing: too few intact replicas reported their buckets",
}}

// listBucketsBeforeCreating lists the buckets for a caller that will give the wanted settings to those
// that are missing. It fails if one of them may exist after all: its siblings could be lost to
// resolve=lww, and its later writes to a TTL.
func (e Engine) listBucketsBeforeCreating(ctx context.Context, wanted map[string]api.Bucket) (listing *api.Buckets, err error) {
	advice := e.Terms.nodesDownAdvice() + ": bring them back, or set the bucket's settings yourself first"
	err = e.newLoggingRetrier(maxAttempts, advice).do(ctx, func() (err error) {
		listing, err = admin.Buckets(ctx, e.Client)
		if err != nil || !listing.Partial {
			return err
		}
		listed := listing.All()
		for _, name := range slices.Sorted(maps.Keys(wanted)) {
			if _, exists := listed[name]; !exists && !reflect.DeepEqual(wanted[name], api.DefaultBucket) {
				return withAdvice(fmt.Errorf("cannot tell whether bucket %s exists: %w", name, errPartialList), advice)
			}
		}
		return nil
	})
	return listing, err
}
