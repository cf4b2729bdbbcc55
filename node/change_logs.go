package node

import (
	"context"
	"time"

	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// changeLogRetry is the delay after a failure in the maintenance of the change logs.
const changeLogRetry = 10 * time.Second

func (in *instance) changeLogs() watch.Logs {
	return watch.Logs{
		RPC:       in.rpc,
		ReadLocal: in.store.Changes().Read,
		Settings:  in.buckets.ChangeLogs,
		Now:       in.clock.Now,
		IsNewest:  func(ctx context.Context, layout *ring.Layout) bool { return in.topology.IsNewest(ctx, layout) },
		LiveNodes: func() (ids []ring.NodeID) {
			for _, n := range in.members.Nodes() {
				if in.members.Alive(n.ID) {
					ids = append(ids, n.ID)
				}
			}
			return ids
		},
	}
}

// maintainChangeLogs calls step every second until ctx ends, and more often while it has more to do.
func (in *instance) maintainChangeLogs(ctx context.Context, step func() (more bool, err error)) {
	// All owners log an expiry on the same full second, so that a watch reports it once.
	untilNextSecond := func() time.Duration { return time.Second - time.Duration(in.clock.Now().Nanosecond()) }
	for delay := time.Second; pacing.Sleep(ctx, delay) == nil; {
		if !in.buckets.HasLayout() || !in.clock.IsCompared() {
			continue
		}
		began := time.Now()
		more, err := step()
		switch {
		case err != nil && ctx.Err() == nil:
			in.log.Warn("cannot maintain the change logs; retrying", "error", err)
			delay = changeLogRetry
		case more:
			delay = time.Since(began) + time.Millisecond // leaves half of the time to requests
		default:
			delay = untilNextSecond()
		}
	}
}
