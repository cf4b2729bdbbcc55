package admin

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// CheckLive returns nil if the node is running.
func CheckLive(ctx context.Context, c *client.Client) error {
	return c.Do(ctx, client.Request{Path: "/livez"}, nil)
}

// CheckReady returns nil if the node is in the ring and can serve requests. Otherwise, the
// *client.Error gives the reason.
func CheckReady(ctx context.Context, c *client.Client) error {
	return c.Do(ctx, client.Request{Path: "/readyz"}, nil)
}

// NodeStatus returns the status of the queried node.
func NodeStatus(ctx context.Context, c *client.Client) (*api.Node, error) {
	return get[api.Node](ctx, c, "/v1/node")
}

// NodeStatusWithPartitions is like Node, and includes the Merkle tree status of each partition.
func NodeStatusWithPartitions(ctx context.Context, c *client.Client) (*api.Node, error) {
	request := client.Request{Path: "/v1/node", Query: url.Values{"merkle": {"true"}}}
	return do[api.Node](ctx, c, request, nil)
}

// AcceptLoss makes the node give up the data of a loss, given by its ID, that no other replica has.
func AcceptLoss(ctx context.Context, c *client.Client, loss string) (*api.Node, error) {
	return do[api.Node](ctx, c, client.Request{Method: http.MethodPost, Path: "/v1/node"}, map[string]string{"accept_loss": loss})
}

// Hints returns the hints that the queried node stores for other nodes.
func Hints(ctx context.Context, c *client.Client) (*api.Hints, error) {
	return get[api.Hints](ctx, c, "/v1/hints")
}

// PauseHints pauses or resumes hint delivery on the queried node. A restart also resumes it.
func PauseHints(ctx context.Context, c *client.Client, paused bool) (*api.Hints, error) {
	return do[api.Hints](ctx, c, client.Request{Method: http.MethodPost, Path: "/v1/hints"}, map[string]bool{"paused": paused})
}

// TombstoneStatus returns the state of garbage collection on the queried node.
func TombstoneStatus(ctx context.Context, c *client.Client) (*api.Tombstones, error) {
	return get[api.Tombstones](ctx, c, "/v1/tombstones")
}

// Repair runs anti-entropy on the queried node, for one partition or, if partition is negative, for
// all that it owns. It calls progress for each step, on the calling goroutine. The client's timeout
// does not apply; only ctx does. If the response is cut off, Repair fails, but completed work is
// kept.
func Repair(ctx context.Context, c *client.Client, partition int, progress func(api.RepairProgress)) (last api.RepairProgress, err error) {
	request := client.Request{
		Method: http.MethodPost,
		Path:   "/v1/repair",
		Query:  url.Values{},
		Body:   []byte{},
	}
	if partition >= 0 {
		request.Query.Set("partition", strconv.Itoa(partition))
	}
	last, err = doStreaming(ctx, c, request, progress)
	if err == nil && !last.Done {
		err = errors.New("the response ended before the repair was complete")
	}
	return last, err
}
