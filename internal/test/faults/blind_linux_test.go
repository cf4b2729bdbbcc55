//go:build system

package faults

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
)

// Clients send blind writes and deletes through all nodes, while one node at a time is killed,
// paused, or partitioned in one or both directions. Every later quorum read reflects the
// acknowledged writes and deletes.
func TestBlindWrites(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 3)
	c.start()
	var succeeded atomic.Int64
	l := c.newLoad(func(config *verify.Config) {
		config.Workloads, config.Clients = []verify.Workload{verify.BlindWrites}, 12
		config.Pace, config.Keys = 5*time.Millisecond, 200
		config.Progress = func(p verify.Progress) { succeeded.Add(int64(p.OK)) }
	})
	l.begin()
	began := time.Now()
	// A busy machine needs longer for enough operations, of which about a third are writes.
	isEnough := func() bool {
		took := time.Since(began)
		return took > 2*time.Minute || took > effort.PickNightly(15*time.Second, 45*time.Second) && succeeded.Load() >= 3500
	}
	for i := 0; !isEnough(); i++ {
		victim := c.nodes[i%3]
		one, rest := []*proc.Process{victim}, c.others(victim)
		switch i % 5 {
		case 0:
			c.kill(victim)
		case 1:
			c.must(victim.Pause())
		case 2:
			n.cut(one, rest)
		case 3:
			n.mute(one, rest)
		case 4:
			n.mute(rest, one)
		}
		c.sleep(2 * time.Second)
		switch i % 5 {
		case 0:
			c.restart(victim)
		case 1:
			c.must(victim.Resume())
		default:
			n.heal()
		}
		c.sleep(time.Second)
	}
	l.end()
	c.awaitHealed(time.Minute)
	if result := l.mustPass(); result.Report.Writes < 1000 {
		t.Errorf("acknowledged writes: got %d, want at least 1000", result.Report.Writes)
	}
}
