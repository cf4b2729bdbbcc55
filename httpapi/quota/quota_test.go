package quota

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/watch"
)

func TestQuotaOfWatchedBuckets(t *testing.T) {
	var tracker Tracker
	greedy := tracker.Account("greedy")
	for i := range watch.MaxBuckets {
		err := tracker.AcquireBucketWatch(greedy, fmt.Sprint(i), watch.AllPrimaries)
		if i < watch.MaxBuckets/2 {
			require.NoError(t, err, "bucket %d", i)
		} else {
			require.Error(t, err, "bucket %d", i)
		}
	}
	tracker.ReleaseBucketWatch(greedy, "0", watch.AllPrimaries)
	assert.NoError(t, tracker.AcquireBucketWatch(greedy, "new", watch.AllPrimaries), "after a release")
	assert.NoError(t, tracker.AcquireBucketWatch(tracker.Account("other"), "other", watch.AllPrimaries), "another user")
}
