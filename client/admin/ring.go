package admin

import (
	"context"
	"net/http"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

const ringPath = "/v1/cluster/ring"

// Ring returns the owners of all partitions, and the ring change in progress.
func Ring(ctx context.Context, c *client.Client) (*api.Ring, error) {
	return get[api.Ring](ctx, c, ringPath)
}

// ChangeRing starts a ring change or, with dryRun, only returns its plan. If the change is
// rejected, the Plan of the *client.Error lists the reasons.
func ChangeRing(ctx context.Context, c *client.Client, change api.RingChange, dryRun bool) (*api.RingChangeResult, error) {
	request := client.Request{Method: http.MethodPost, Path: ringPath, Timed: true}
	change.DryRun = dryRun
	return do[api.RingChangeResult](ctx, c, request, change)
}

// CancelRingChange cancels the ring change in progress. The response has the ring version that reverts
// it.
func CancelRingChange(ctx context.Context, c *client.Client) (*api.RingChangeResult, error) {
	request := client.Request{Method: http.MethodDelete, Path: ringPath + "/change", Timed: true}
	return do[api.RingChangeResult](ctx, c, request, nil)
}

// SetTransferLimit limits how many bytes per second each node receives during ring changes. 0 means no
// limit.
func SetTransferLimit(ctx context.Context, c *client.Client, limit int64) (*api.RingLimitResult, error) {
	request := client.Request{Method: http.MethodPut, Path: ringPath + "/limit", Timed: true}
	return do[api.RingLimitResult](ctx, c, request, map[string]int64{"bytes_per_s": limit})
}
