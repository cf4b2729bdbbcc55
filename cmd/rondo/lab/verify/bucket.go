package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
)

// bucket is a bucket that one or more workloads use.
type bucket struct {
	name string
	// The settings that it needs before its first key. If resolve is "", it is used as it is.
	resolve        string
	group          string
	isLinearizable bool

	settings api.Bucket // once known
}

// linearizable is a value of api.Bucket.Consistency.
const linearizable = "linearizable"

// setupTimeout limits the attempts to read or change the settings of one bucket.
const setupTimeout = 30 * time.Second

// openBuckets reads the settings of the buckets, and gives them those that their workloads need.
func (v *Verifier) openBuckets(ctx context.Context) error {
	err := v.tryNodes(ctx, func(ctx context.Context, c *client.Client) error {
		b, err := admin.Bucket(ctx, c, v.main.name)
		if err == nil {
			v.main.settings = b.Bucket
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("read the settings of bucket %s: %w", v.main.name, err)
	}
	if cmp.Or(v.main.settings.Resolve, "siblings") != "siblings" {
		return fmt.Errorf("bucket %s resolves conflicts automatically (%s): name one that keeps siblings", v.main.name, v.main.settings.Resolve)
	}
	if l := newQuorumSizes(v.config.Options, v.main.settings, 0); l.writes < 1 || l.reads < 1 {
		return errors.New("r and w must be at least 1")
	}
	var out []*keyPool
	for _, p := range v.pools {
		err := v.configureBucket(ctx, p.bucket)
		switch {
		case err == nil:
			out = append(out, p)
		case v.config.defaultWorkloads && isForbidden(err):
			v.RecordEvent(fmt.Sprintf("skipping the workload %s: %v", p.workload, err))
		default:
			return fmt.Errorf("workload %s: %w", p.workload, err)
		}
	}
	v.pools = out
	return nil
}

// isForbidden reports whether a request failed because its user lacks permission.
func isForbidden(err error) bool {
	var problem *client.Error
	return errors.As(err, &problem) && problem.Status == http.StatusForbidden
}

// configureBucket gives a bucket the settings that it needs, unless it has them.
func (v *Verifier) configureBucket(ctx context.Context, b *bucket) error {
	if b.resolve == "" {
		return nil
	}
	err := v.tryNodes(ctx, func(ctx context.Context, c *client.Client) error {
		current, err := admin.Bucket(ctx, c, b.name)
		if err != nil {
			return err
		}
		isLinearizable := current.Consistency == linearizable
		if cmp.Or(current.Resolve, "siblings") != b.resolve || current.Group != b.group || isLinearizable != b.isLinearizable {
			want := v.main.settings
			want.Resolve = b.resolve
			want.Group = b.group
			if b.isLinearizable {
				want = api.Bucket{N: want.N, Resolve: b.resolve, Consistency: linearizable}
			}
			current, err = admin.SetBucket(ctx, c, b.name, want)
			if err != nil {
				return err
			}
		}
		b.settings = current.Bucket
		return nil
	})
	if err != nil {
		return fmt.Errorf("set up bucket %s: %w", b.name, err)
	}
	return nil
}

// tryNodes calls request for one node after another, until it succeeds or fails permanently, or until
// setupTimeout has passed.
func (v *Verifier) tryNodes(ctx context.Context, request func(ctx context.Context, c *client.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	for i := 0; ; i++ {
		err := request(ctx, v.targets[i%len(v.targets)].client)
		if err == nil || !client.IsTemporary(err) || !sleep(ctx, 10*minPause) {
			return err
		}
	}
}
