package shell

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
)

// bucketListLimit is how many buckets without settings a node lists at most.
const bucketListLimit = 1000

// ErrEmptyBucket means that a bucket exists but has no keys.
var ErrEmptyBucket = errors.New("has no keys")

// CheckHasKeys returns nil if a bucket has at least one key. For a known bucket without keys, it
// returns ErrEmptyBucket. For a bucket that no node knows, whose name is probably misspelled, it
// returns an error that lists the existing buckets. Both have the exit code ExitNotFound.
//
// Without a complete list of buckets, the two cases cannot be told apart, and it returns nil.
func (s *Session) CheckHasKeys(ctx context.Context, bucket string) error {
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()
	for _, err := range c.List(ctx, bucket, "") {
		if problem, ok := errors.AsType[*client.Error](err); ok && problem.Status == http.StatusForbidden {
			return nil // the user may read only some prefixes, and has found nothing in one of them
		}
		return err // nil if this is the first key
	}

	exists, suggestion, err := s.lookUpBucket(ctx, bucket)
	switch {
	case exists:
		return ErrorWithExitCode(ExitNotFound, fmt.Errorf("bucket %s %w", Quote(bucket), ErrEmptyBucket), "")
	case suggestion != "":
		return ErrorWithExitCode(ExitNotFound, errors.New(noSuchBucketMessage(bucket)), suggestion)
	}
	return err
}

// UnknownBucketMessage returns a message that lists the existing buckets if no node knows the given
// one. It returns "" if the bucket exists, or if that cannot be determined.
func (s *Session) UnknownBucketMessage(ctx context.Context, bucket string) string {
	_, suggestion, _ := s.lookUpBucket(ctx, bucket)
	if suggestion == "" {
		return ""
	}
	return noSuchBucketMessage(bucket) + "; " + suggestion
}

func noSuchBucketMessage(bucket string) string { return "there is no bucket " + Quote(bucket) }

// lookUpBucket reports whether any node knows a bucket. If none does, suggestion describes the
// existing buckets. If the user may not list buckets, or all lists are partial, all results are zero.
func (s *Session) lookUpBucket(ctx context.Context, bucket string) (exists bool, suggestion string, err error) {
	// Try one node first, then all: a bucket with few keys may be known only to their owners.
	buckets := map[string]api.Bucket{}
	isComplete := false
	for _, allMembers := range []bool{false, true} {
		nodes, err := s.TargetNodes(ctx, allMembers)
		var problem *client.Error
		if errors.As(err, &problem) && problem.Status == http.StatusForbidden {
			return false, "", nil // not an error: the user may still have access to this bucket
		}
		if err != nil {
			return false, "", err
		}

		responses, err := QueryNodes(ctx, s, nodes, admin.Buckets)
		if err != nil {
			return false, "", err
		}
		for _, r := range responses {
			if r.Err == nil {
				maps.Copy(buckets, r.Response.All())
				isComplete = isComplete || !r.Response.Partial
			}
		}
		_, listed := buckets[bucket]
		mayBeTruncated := len(buckets) >= bucketListLimit
		if listed || mayBeTruncated {
			return true, "", nil
		}
	}
	if !isComplete {
		return false, "", nil
	}

	const maxNames = 20
	names := slices.Sorted(maps.Keys(buckets))
	switch {
	case len(names) > maxNames:
		return false, fmt.Sprintf("rondo buckets lists all %d", len(names)), nil
	case len(names) > 0:
		return false, "known buckets: " + AndList(names), nil
	}
	return false, "no bucket has held a key yet", nil
}
