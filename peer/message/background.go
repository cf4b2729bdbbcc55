package message

import (
	"context"
	"fmt"
	"time"

	"github.com/rondodb/rondo/ring"
)

// Membership is this node's view of the ring and of which nodes are alive. Its methods never block.
type Membership interface {
	Self() ring.NodeID
	Layout() *ring.Layout // nil until a ring is known
	Alive(id ring.NodeID) bool
}

// WaitForSync calls a store's asynchronous sync function, and waits until the data is on disk or
// ctx ends.
func WaitForSync(ctx context.Context, sync func(done func(error))) error {
	done := make(chan error, 1)
	sync(func(err error) { done <- err })
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("sync store: %w", err)
	}
	return nil
}

// Timeout is the usual limit for a background request, including its response.
const Timeout = 10 * time.Second
