package quota

import (
	"fmt"
	"testing"

	"github.com/rondodb/rondo/cluster/watch"
)

func TestQuotaOfWatchedBuckets(t *testing.T) {
	var tracker Tracker
	greedy := tracker.Account("greedy")
	for i := range watch.MaxBuckets {
		if err := tracker.AcquireBucketWatch(greedy, fmt.Sprint(i), watch.AllPrimaries); (err == nil) != (i < watch.MaxBuckets/2) {
			t.Fatalf("bucket %d: got %v", i, err)
		}
	}
	tracker.ReleaseBucketWatch(greedy, "0", watch.AllPrimaries)
	if err := tracker.AcquireBucketWatch(greedy, "new", watch.AllPrimaries); err != nil {
		t.Errorf("after a release: %v", err)
	}
	if err := tracker.AcquireBucketWatch(tracker.Account("other"), "other", watch.AllPrimaries); err != nil {
		t.Errorf("another user: %v", err)
	}
}
