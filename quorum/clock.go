package quorum

import (
	"context"
	"time"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/version"
)

// Clocks tells how far Config.Now can be trusted. Package cluster/clock implements it.
type Clocks interface {
	// Await waits briefly if Now has not been compared with other clocks yet, and reports whether it has been.
	Await(ctx context.Context) bool

	// Compare is like Await, but compares the clocks again in any case.
	Compare(ctx context.Context)

	// IsCompared is false while Now rests on this node's clock alone. It never blocks.
	IsCompared() bool

	// Lag returns how far Now may be behind, which is 0 while the known clocks agree. It never blocks.
	Lag() time.Duration

	// Jumps counts how often Now has turned out to be behind, or Lag has grown. It never blocks.
	Jumps() uint64
}

// exactClocks is the default of Config.Clocks.
type exactClocks struct{}

func (exactClocks) Await(context.Context) bool { return true }
func (exactClocks) Compare(context.Context)    {}
func (exactClocks) IsCompared() bool           { return true }
func (exactClocks) Lag() time.Duration         { return 0 }
func (exactClocks) Jumps() uint64              { return 0 }

// replicaClockTolerance is how far the time of a replica may differ without being a reason for doubt. It
// is twice what package cluster/clock allows between a node and the majority.
const replicaClockTolerance = uint64(4 * time.Second)

// doubt returns the times on which the clocks disagree, for a request that needs that many replicas. Only
// a request that one replica may answer relies on one clock.
func (c *Coordinator) doubt(replicas int) version.Doubt {
	if replicas > 1 && !c.config.Clocks.IsCompared() {
		return version.Uncompared
	}
	if lag := c.config.Clocks.Lag(); lag > 0 {
		return version.DoubtAfter(c.config.Now(), lag)
	}
	return version.Doubt{}
}

// checkExpiry returns an error if the clocks disagree on whether the result of a read has expired. It must
// precede VisibleObject.
func (c *Coordinator) checkExpiry(ctx context.Context, result *ReadResult) *request.Error {
	if !version.Uncompared.Affects(result.Object) {
		return nil // nothing in it expires
	}
	// The read may have been the first contact with another node, since the start or since a pause of the
	// machine that has stopped all its clocks.
	now := version.Nanos(c.config.Now())
	byReplicas := version.Doubt{Earliest: now, Latest: result.latestTime}
	isBehind := result.latestTime > now+replicaClockTolerance && byReplicas.Affects(result.Object)
	doubt := c.doubt(result.Receipt.Required)
	if doubt == version.Uncompared || isBehind && !doubt.Exists() {
		c.config.Clocks.Compare(ctx)
		doubt = c.doubt(result.Receipt.Required)
	}
	return doubt.Check(result.Object)
}
