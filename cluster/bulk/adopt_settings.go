package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/storage/fields"
)

// errLacksSettings means that keys would lose settings in a bucket that cannot be given them.
var errLacksSettings = errors.New("it lacks settings")

// adoption gives a bucket that exists the settings of another one, where it has only defaults.
type adoption struct {
	bucket string
	source api.Bucket
	origin string // describes the source in a message
	set    bucketSetter

	// replacesSource means that clients wrote to the bucket as if it were the source, so their keys are no obstacle.
	replacesSource bool
	dryRun         bool
}

// adoptSettings returns the effective settings. It fails with errLacksSettings if the defaults may have been
// chosen on purpose: a TTL or resolve=lww would then destroy later writes.
func (e Engine) adoptSettings(ctx context.Context, existing *api.Buckets, a adoption) (api.Bucket, error) {
	current := existing.All()[a.bucket]
	_, isConfigured := existing.Buckets[a.bucket]
	wanted := withDefaultsFrom(current, a.source)
	if a.replacesSource && !isConfigured {
		wanted = a.source
	}
	lacking, _ := describeSettingsDiff(current, wanted)
	if lacking == "" {
		return current, nil
	}
	refusal := fmt.Errorf("%w of %s: it has %s", errLacksSettings, a.origin, lacking)

	hasKeys, err := e.hasKeys(ctx, a.bucket, current)
	if err != nil {
		return current, err
	}
	hasChosenDefaults := isConfigured && reflect.DeepEqual(current, api.DefaultBucket)
	if hasChosenDefaults || hasKeys && !a.replacesSource {
		return current, refusal
	}
	if !a.dryRun {
		wanted.Index = fields.QuoteAll(wanted.Index)
		applied, err := a.set(ctx, e.Client, a.bucket, wanted)
		if isBucketUsed(err) || isForbidden(err) || hasCode(err, api.CodeInvalidArgument) {
			return current, fmt.Errorf("%w, and cannot get them: %v", refusal, err)
		}
		if err != nil {
			return current, fmt.Errorf("set up bucket %s: %w", a.bucket, err)
		}
		wanted = applied.Bucket
	}
	e.notef("bucket %s gets the settings of %s: it had %s", a.bucket, a.origin, lacking)
	if hasKeys && wanted.TTL != current.TTL {
		e.warnf("the keys that bucket %s already has do not get its TTL until they are written again", a.bucket)
	}
	return wanted, nil
}

// withDefaultsFrom returns target with the TTL, type, retention and indexes of source, unless it has others. Replication
// and consistency levels are left alone, because they must suit each other and the cluster.
func withDefaultsFrom(target, source api.Bucket) api.Bucket {
	defaults := api.DefaultBucket
	if target.Table != nil { // its schema determines the rest
		return target
	}
	if target.Resolve == defaults.Resolve && !isLinearizable(target) {
		target.Resolve = source.Resolve
		target.Consistency = source.Consistency
		target.Table = source.Table
	}
	if target.TTL == defaults.TTL {
		target.TTL = source.TTL
	}
	target.Group = cmp.Or(target.Group, source.Group)
	target.KeepChanges = cmp.Or(target.KeepChanges, source.KeepChanges)
	if !target.Sloppy { // the two exclude each other
		target.KeepHistory = cmp.Or(target.KeepHistory, source.KeepHistory)
	}
	target.Index = slices.Clone(target.Index)
	for _, index := range fields.QuoteAll(source.Index) {
		if !slices.Contains(target.Index, index) {
			target.Index = append(target.Index, index)
		}
	}
	return target
}

func (e Engine) hasKeys(ctx context.Context, bucket string, settings api.Bucket) (bool, error) {
	query := url.Values{"limit": {"1"}, "r": {weakestLevelSeeingAllWrites(settings)}}
	for {
		var page *api.Page[api.Key]
		err := retry(ctx, maxAttempts, func() (err error) {
			page, err = admin.ListPage[api.Key](ctx, e.Client, bucket, query)
			return err
		})
		if err != nil || len(page.Keys) > 0 || page.Cursor == "" {
			return err == nil && len(page.Keys) > 0, err
		}
		query.Set("cursor", page.Cursor)
	}
}
