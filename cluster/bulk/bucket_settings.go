package bulk

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
)

// bucketSetter is admin.SetBucket or admin.RestoreBucketSettings.
type bucketSetter func(context.Context, *client.Client, string, api.Bucket) (*api.BucketSettings, error)

// initBucketSettings gives a bucket that was never used or configured the settings that its keys
// had at their origin, and returns the effective settings. This must happen before the first write,
// which makes some of them immutable. origin describes the source in a message.
func (e Engine) initBucketSettings(ctx context.Context, set bucketSetter, bucket string, settings api.Bucket, origin string) (api.Bucket, error) {
	if reflect.DeepEqual(settings, api.DefaultBucket) {
		return settings, nil // nothing to do, so no manage grant is needed
	}
	e.notef("bucket %s gets the settings of %s", bucket, origin)
	applied, err := set(ctx, e.Client, bucket, settings)
	if err != nil {
		return api.Bucket{}, fmt.Errorf("set up bucket %s: %w", bucket, err)
	}
	return applied.Bucket, nil
}

// describeTableKey returns the key attributes of the DynamoDB table that a bucket stores, with their
// types, or "" if it is not a table. The items of a table are invalid under any other key.
func describeTableKey(settings api.Bucket) string {
	if settings.Table == nil {
		return ""
	}
	table, err := schema.Decode(string(settings.Table))
	if err != nil {
		return string(settings.Table) // it is from another version, and can only be compared as a whole
	}
	var attributes []string
	for _, attribute := range table.Key.Attributes() {
		attributes = append(attributes, attribute.Name+":"+attribute.Type)
	}
	return strings.Join(attributes, ",")
}

// describeSettingsDiff describes how the current settings of a bucket differ from the saved ones, or
// returns "". immutable reports whether any of those settings is fixed once a bucket has held a
// key.
func describeSettingsDiff(current, saved api.Bucket) (differences string, immutable bool) {
	if isLinearizable(current) || isLinearizable(saved) {
		saved.Resolve = current.Resolve // it does not apply, although older backups have it
	}
	settings := []struct {
		name      string
		current   any
		saved     any
		immutable bool
	}{
		{"n", current.N, saved.N, true},
		{"group", current.Group, saved.Group, true},
		{"consistency", cmp.Or(current.Consistency, "quorum"), cmp.Or(saved.Consistency, "quorum"), true},
		{"resolve", current.Resolve, saved.Resolve, current.Resolve == "merge" || saved.Resolve == "merge"},
		{"table key", describeTableKey(current), describeTableKey(saved), true},
		{"r", current.R, saved.R, false},
		{"w", current.W, saved.W, false},
		{"dw", current.DW, saved.DW, false},
		{"sloppy", current.Sloppy, saved.Sloppy, false},
		{"backup", current.IsBackedUp(), saved.IsBackedUp(), false},
		{"ttl", current.TTL, saved.TTL, false},
		{"index", strings.Join(current.Index, " "), strings.Join(saved.Index, " "), false},
	}

	var descriptions []string
	for _, setting := range settings {
		have := cmp.Or(fmt.Sprint(setting.current), "none")
		want := cmp.Or(fmt.Sprint(setting.saved), "none")
		if have != want {
			descriptions = append(descriptions, fmt.Sprintf("%s=%s instead of %s", setting.name, have, want))
			immutable = immutable || setting.immutable
		}
	}
	return strings.Join(descriptions, ", "), immutable
}
