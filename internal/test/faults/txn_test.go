//go:build system

package faults

import (
	"context"
	"testing"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

// Nodes are killed in turn, and sometimes all at once, while they coordinate transfers between accounts.
// Every read of all accounts has the same total. Each acknowledged transfer is applied exactly once, each
// rejected one never, and each other one to both accounts or to neither.
func TestTransfersSurviveKills(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	l := c.newLoad(func(config *verify.Config) {
		config.Workloads = []verify.Workload{verify.Bank}
		config.Clients = 12
		config.Pace = time.Millisecond // so that most clients are in a request at each kill
	})
	l.begin()
	for round := range effort.PickNightly(4, 40) {
		victims := c.nodes
		if i := round % 4; i < len(c.nodes) {
			victims = c.nodes[i : i+1]
		}
		l.awaitTransfers(50)
		c.kill(victims...)
		l.note("round %d: killed %d of 3 nodes", round, len(victims))
		if len(victims) == 1 {
			l.awaitTransfers(50) // without the dead coordinator
		}
		c.restart(victims...)
	}
	c.awaitHealed(time.Minute)
	l.awaitTransfers(50)
	t.Logf("transfers by outcome: %v", countTransfers(l.mustPass().History))
}

// awaitTransfers waits until count more transfers have been acknowledged.
func (l *load) awaitTransfers(count int) {
	l.c.t.Helper()
	before := countTransfers(l.v.History())[check.OK]
	l.c.until(time.Minute, func(context.Context) error {
		got := countTransfers(l.v.History())[check.OK] - before
		return poll.Expect(got >= count, "%d of %d transfers were acknowledged", got, count)
	})
}

func countTransfers(history []check.Op) map[check.Outcome]int {
	counts := map[check.Outcome]int{}
	for _, o := range history {
		if o.Kind == check.Txn && len(o.Steps) > 1 {
			counts[o.Outcome]++
		}
	}
	return counts
}
