package quorum

import (
	"context"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

const (
	// unnamedBucket cannot be configured or dropped, so it has the replicas of all buckets without
	// settings.
	unnamedBucket = ""

	// bucketNamesTimeout gives a node that hangs one second, before another replica takes its place.
	bucketNamesTimeout = 2 * time.Second

	settingsPollInterval = 10 * time.Millisecond
)

// BucketNames returns the sorted names of buckets that have values. They include every bucket without
// settings that has a write at quorum, or at a local quorum of any primary region. After a success, this
// node's registry is as new as those of the replicas, and so has the other buckets. Errors are of type
// *request.Error.
func (c *Coordinator) BucketNames(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, bucketNamesTimeout)
	defer cancel()

	var ids []string
	err := c.runAdmitted(ctx, &c.listings, func(ctx context.Context) (err *request.Error) {
		ids, err = c.scanBucketIDs(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}

	var names []string
	for _, id := range ids {
		if c.config.Buckets.GenerationState(id) == ring.GenerationCurrent && ring.IsClientBucket(id) {
			names = append(names, ring.BucketName(id))
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// scanBucketIDs returns the buckets of a read quorum of every partition, with duplicates.
func (c *Coordinator) scanBucketIDs(ctx context.Context) (ids []string, _ *request.Error) {
	p, err := c.newPager(unnamedBucket, ListOptions{R: request.EachQuorum, Limit: 1})
	if err != nil {
		return nil, err
	}
	scanner := newPartitionScanner(p)
	req := replica.ScanRequest{Bucket: unnamedBucket, Page: &replica.PageQuery{BucketsOnly: true}}
	result, err := scanner.scan(ctx, req, scanWindow{end: ring.MaxPartitions}, p.rankByLatency)
	if err != nil {
		return nil, err
	}

	var newestSettings uint64
	for _, response := range result.responses {
		ids = append(ids, response.Buckets...)
		newestSettings = max(newestSettings, response.SettingsVersion)
	}
	return ids, c.awaitSettings(ctx, newestSettings)
}

// awaitSettings waits until this node has at least a version of the bucket settings.
func (c *Coordinator) awaitSettings(ctx context.Context, version uint64) *request.Error {
	for {
		if own, _ := c.config.Membership.Layout().Settings(); own >= version {
			return nil
		}
		if pacing.Sleep(ctx, settingsPollInterval) != nil {
			return request.Reject(api.CodeQuorumUnavailable, "this node has outdated bucket settings: try again, or use another node")
		}
	}
}
