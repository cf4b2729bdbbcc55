package admin

import (
	"context"
	"errors"
	"net/http"
	"net/url"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

const bucketsPath = "/v1/buckets"

// Buckets returns the settings and estimated key counts of all buckets.
func Buckets(ctx context.Context, c *client.Client) (*api.Buckets, error) {
	return get[api.Buckets](ctx, c, bucketsPath)
}

// Bucket returns the settings of a bucket, which are the defaults if it has none of its own.
func Bucket(ctx context.Context, c *client.Client, bucket string) (*api.BucketSettings, error) {
	return get[api.BucketSettings](ctx, c, bucketsPath+"/"+url.PathEscape(bucket))
}

// SetBucket replaces all settings of a bucket, and returns the effective settings. It drops the indexes
// that settings lacks, so applications should use Client.ConfigureBucket.
func SetBucket(ctx context.Context, c *client.Client, bucket string, settings api.Bucket) (*api.BucketSettings, error) {
	request := client.Request{Method: http.MethodPut, Path: bucketsPath + "/" + url.PathEscape(bucket)}
	return do[api.BucketSettings](ctx, c, request, settings)
}

// RestoreBucketSettings is like SetBucket, but for an admin it works in read-only mode too.
func RestoreBucketSettings(ctx context.Context, c *client.Client, bucket string, settings api.Bucket) (*api.BucketSettings, error) {
	request := client.Request{
		Method: http.MethodPut,
		Path:   bucketsPath + "/" + url.PathEscape(bucket),
		Query:  url.Values{"ignore_read_only": {"true"}},
	}
	return do[api.BucketSettings](ctx, c, request, settings)
}

// PatchBucket atomically changes some settings of a bucket, and returns the effective settings. The
// keys of changes are the JSON field names of api.Bucket. A nil value selects the default. "index"
// lists indexes to add, and "drop_index" those to drop.
func PatchBucket(ctx context.Context, c *client.Client, bucket string, changes map[string]any) (*api.BucketSettings, error) {
	request := client.Request{Method: http.MethodPatch, Path: bucketsPath + "/" + url.PathEscape(bucket)}
	return do[api.BucketSettings](ctx, c, request, changes)
}

// ResetBucket resets a bucket to the default settings. It does not delete any keys, but discards the history.
func ResetBucket(ctx context.Context, c *client.Client, bucket string) error {
	put := func(body string) error {
		return c.Do(ctx, client.Request{Method: http.MethodPut, Path: bucketsPath + "/" + url.PathEscape(bucket), Body: []byte(body)}, nil)
	}
	settings, err := Bucket(ctx, c, bucket)
	if err == nil && settings.KeepHistory != "" {
		err = put(`{"keep_history":"0s"}`) // unlike a PATCH, this keeps the history if the reset is refused
	}
	if err != nil {
		return err
	}
	return put("{}")
}

// RestoreHistory begins or completes the restore of a bucket's history.
func RestoreHistory(ctx context.Context, c *client.Client, step api.HistoryRestore) error {
	request := client.Request{Method: http.MethodPost, Path: "/v1/cluster/backup/history", Timed: true}
	_, err := do[api.BucketSettings](ctx, c, request, step)
	return err
}

// ListPage returns one page of a bucket's keys. T is api.Key, or api.Object if the query has
// values=true.
func ListPage[T any](ctx context.Context, c *client.Client, bucket string, query url.Values) (*api.Page[T], error) {
	request := client.Request{Path: "/v1/kv/" + url.PathEscape(bucket), Query: query, Timed: true}
	return do[api.Page[T]](ctx, c, request, nil)
}

// Explain returns what each replica stores for a key. It does not trigger read repair.
func Explain(ctx context.Context, c *client.Client, bucket, key string) (*api.Explanation, error) {
	return get[api.Explanation](ctx, c, "/v1/explain/"+url.PathEscape(bucket)+"/"+client.EscapeKey(key))
}

// DeleteByPrefix deletes the keys of a bucket that start with prefix, resuming at cursor, and
// reports each step to progress. If the response is cut off, some keys may have been deleted.
// With an empty prefix, it deletes all keys.
func DeleteByPrefix(ctx context.Context, c *client.Client, bucket, prefix, cursor string, progress func(api.BulkDeleteProgress)) error {
	query := url.Values{"cursor": {cursor}}
	if prefix == "" {
		query.Set("all", "true")
	} else {
		query.Set("prefix", prefix)
	}
	last, err := doStreaming(ctx, c, client.Request{
		Method: http.MethodDelete,
		Path:   "/v1/kv/" + url.PathEscape(bucket),
		Query:  query,
	}, progress)
	if err == nil && !last.Done {
		err = &client.Error{
			Problem: api.Problem{Code: client.CodeNoAnswer, Outcome: api.Unknown},
			Err:     errors.New("the response ended before the deletion was complete"),
		}
	}
	return err
}

// Digests returns the digests of all buckets that have the n of this one, at a consistency level. It
// requires read access to all buckets.
func Digests(ctx context.Context, c *client.Client, bucket, level string) (*api.Digests, error) {
	request := client.Request{Path: "/v1/digests/" + url.PathEscape(bucket), Query: url.Values{"r": {level}}, Timed: true}
	return do[api.Digests](ctx, c, request, nil)
}

// SubsectorDigests is Digests for the subsectors of some sectors, which are separated by commas.
func SubsectorDigests(ctx context.Context, c *client.Client, bucket, level, sectors string) (*api.Digests, error) {
	request := client.Request{Path: "/v1/digests/" + url.PathEscape(bucket), Query: url.Values{"r": {level}, "sectors": {sectors}}, Timed: true}
	return do[api.Digests](ctx, c, request, nil)
}
