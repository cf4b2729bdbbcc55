package admin

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// Cluster returns the members and regions, as the queried node sees them.
func Cluster(ctx context.Context, c *client.Client) (*api.Cluster, error) {
	return get[api.Cluster](ctx, c, "/v1/cluster")
}

// Health returns the health summary and the warnings of the cluster.
func Health(ctx context.Context, c *client.Client) (*api.ClusterHealth, error) {
	type response struct {
		api.ResponseMeta
		api.ClusterHealth
	}
	received, err := get[response](ctx, c, "/v1/cluster/health")
	if err != nil {
		return nil, err
	}
	return &received.ClusterHealth, nil
}

// RecordBackupTime records that a backup was completed at the given time, and returns the time of the
// cluster's last backup. If completed is nil, it records nothing. It requires read access to all
// buckets.
func RecordBackupTime(ctx context.Context, c *client.Client, completed *time.Time) (*api.LastBackup, error) {
	body := map[string]time.Time{}
	if completed != nil {
		body["ended"] = *completed
	}
	request := client.Request{Method: http.MethodPut, Path: "/v1/cluster/backup", Timed: true}
	return do[api.LastBackup](ctx, c, request, body)
}

const lineagePath = "/v1/cluster/lineage"

// Lineage returns the lineage of the cluster, as the queried node knows it.
func Lineage(ctx context.Context, c *client.Client) (*api.Lineage, error) {
	return get[api.Lineage](ctx, c, lineagePath)
}

// AdvanceLineage adds a mark to the lineage, which needs a majority of the members, and returns the result.
// It requires read access to all buckets.
func AdvanceLineage(ctx context.Context, c *client.Client) (*api.Lineage, error) {
	request := client.Request{Method: http.MethodPost, Path: lineagePath, Timed: true}
	return do[api.Lineage](ctx, c, request, nil)
}

// BackupSecret returns the secret that protects the metadata of encrypted backups. The first call creates
// it, which needs a majority of the members. It requires read access to all buckets.
func BackupSecret(ctx context.Context, c *client.Client) (*api.BackupSecret, error) {
	request := client.Request{Method: http.MethodPost, Path: "/v1/cluster/backup/secret", Timed: true}
	return do[api.BackupSecret](ctx, c, request, nil)
}

// MetricsHistory returns the metrics of all nodes for the most recent span of time.
func MetricsHistory(ctx context.Context, c *client.Client, span time.Duration) (*api.History, error) {
	request := client.Request{Path: "/v1/history", Query: url.Values{"span": {span.String()}}}
	return do[api.History](ctx, c, request, nil)
}

// Advice returns what weaker consistency levels would save and risk in a bucket.
func Advice(ctx context.Context, c *client.Client, bucket string) (*api.Advice, error) {
	request := client.Request{Path: "/v1/advice", Query: url.Values{"bucket": {bucket}}}
	return do[api.Advice](ctx, c, request, nil)
}

// AdviceForBusiestBuckets is like Advice, for the busiest buckets that the user may see.
func AdviceForBusiestBuckets(ctx context.Context, c *client.Client) (*api.Advice, error) {
	return get[api.Advice](ctx, c, "/v1/advice")
}

// Events returns up to limit events of the most recent span of time, newest first. A span of 0
// means all stored events.
func Events(ctx context.Context, c *client.Client, span time.Duration, limit int) (*api.Events, error) {
	request := client.Request{Path: "/v1/events", Query: url.Values{"limit": {strconv.Itoa(limit)}}}
	if span != 0 {
		request.Query.Set("span", span.String())
	}
	return do[api.Events](ctx, c, request, nil)
}

const readOnlyPath = "/v1/cluster/read-only"

// ReadOnlyStatus returns whether the cluster is in read-only mode, and why.
func ReadOnlyStatus(ctx context.Context, c *client.Client) (*api.ReadOnly, error) {
	return get[api.ReadOnly](ctx, c, readOnlyPath)
}

// SetReadOnly makes all nodes reject client writes with the given reason. An empty reason turns
// read-only mode off.
func SetReadOnly(ctx context.Context, c *client.Client, reason string) (*api.ReadOnly, error) {
	request := client.Request{Method: http.MethodPut, Path: readOnlyPath, Timed: true}
	if reason == "" {
		request.Method = http.MethodDelete
		return do[api.ReadOnly](ctx, c, request, nil)
	}
	return do[api.ReadOnly](ctx, c, request, map[string]string{"reason": reason})
}

// SafeToStop checks whether a node, given by name or ID, can be stopped. A negative result is not
// an error: it has Safe set to false, and lists the reasons.
func SafeToStop(ctx context.Context, c *client.Client, node string) (*api.SafeToStop, error) {
	request := client.Request{Path: "/v1/cluster/safe-to-stop", Query: url.Values{"node": {node}}, Timed: true}
	result, err := do[api.SafeToStop](ctx, c, request, nil)
	var problem *client.Error
	if !errors.As(err, &problem) || problem.Code != api.CodeConflict {
		return result, err
	}

	reasons := problem.Reasons
	if len(reasons) == 0 {
		reasons = []string{problem.Detail}
	}
	return &api.SafeToStop{ResponseMeta: problem.ResponseMeta, Node: node, Reasons: reasons}, nil
}
