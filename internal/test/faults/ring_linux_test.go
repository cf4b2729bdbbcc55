//go:build system

package faults

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// operatorTime is the timeout of an operator's ring change request.
const operatorTime = 15 * time.Second

// requestWeight requests a new weight for a member through node p.
func (c *cluster) requestWeight(p *proc.Process, member string, weight int) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), operatorTime)
	defer cancel()
	_, err := adminAPI(p).Change(ctx, api.RingChange{
		Set: map[string]api.RingSetting{member: {Weight: &weight}},
	})
	return err
}

// F28: ring changes are requested on both sides of a network partition at once. The majority
// refuses its change, which could not finish, and the minority cannot agree on one. Neither happens.
// Afterwards all nodes agree on one ring, and it can be changed.
func TestRingChangesOnBothSidesOfPartition(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 5)
	small, large := c.nodes[:2], c.nodes[2:]
	l, _ := c.underLoad(2 * time.Second)
	n.cut(small, large)
	l.note("n1 and n2 are cut off")
	c.awaitDead(small, large)
	c.awaitDead(large, small)
	var group sync.WaitGroup
	var few, many error
	group.Go(func() { few = c.requestWeight(small[0], "n1", 2) })
	group.Go(func() { many = c.requestWeight(large[0], "n3", 2) })
	group.Wait()
	var problem *client.Error
	require.ErrorAs(t, many, &problem, "on the larger side")
	assert.Equal(t, http.StatusConflict, problem.Status, "on the larger side")
	require.ErrorAs(t, few, &problem, "on the smaller side")
	assert.Equal(t, http.StatusServiceUnavailable, problem.Status, "on the smaller side")
	assert.NotEmpty(t, problem.Outcome, "on the smaller side")
	err := c.requestWeight(small[1], "n4", 2)
	require.ErrorAs(t, err, &problem)
	assert.Equal(t, http.StatusServiceUnavailable, problem.Status, "a second change on the smaller side: %v", err)
	n.heal()
	l.note("healed; all is well after %v", c.awaitHealed(time.Minute).Round(time.Millisecond))
	c.awaitSettled(c.nodes...)
	c.must(c.requestWeight(large[1], "n4", 2))
	c.awaitWeight("n3", 1)
	c.awaitWeight("n1", 1)
	c.awaitWeight("n4", 2)
	c.awaitSettled(c.nodes...)
	l.mustPass()
}

// F28: a node receives a ring change request while all other nodes are paused. It returns an error
// in time. Afterwards all nodes agree on one ring, with or without the change.
func TestRingChangeWhileOthersArePaused(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	l, _ := c.underLoad(5 * time.Second) // long enough for a verdict
	for _, p := range c.nodes[1:] {
		c.must(p.Pause())
	}
	began := time.Now()
	err := c.requestWeight(c.nodes[0], "n1", 2)
	took := time.Since(began)
	var problem *client.Error
	require.ErrorAs(t, err, &problem)
	assert.Equal(t, http.StatusServiceUnavailable, problem.Status, err)
	assert.NotEmpty(t, problem.Outcome, "the outcome of: %v", err)
	l.note("refused after %v, outcome %s", took.Round(time.Millisecond), problem.Outcome)
	for _, p := range c.nodes[1:] {
		c.must(p.Resume())
	}
	c.awaitAllAlive(readyTime)
	c.awaitSettled(c.nodes...)
	if problem != nil && problem.Outcome == "not_applied" {
		c.awaitWeight("n1", 1)
	}
	l.mustPass()
}

// F4, F28: all nodes lose power at once, halfway through the data transfer of a ring change. After
// the restart the change resumes, and no acknowledged write is lost.
func TestPowerLossDuringChange(t *testing.T) {
	t.Parallel()
	c := newPowered(t)
	old := c.nodes[:3:3]
	c.bulk(5_000, old...)
	joins := c.addNode()
	c.insert(joins)
	c.must(joins.Start())
	c.awaitAllAlive(readyTime)
	l := c.newLoad(faster)
	l.begin()
	enough := c.limitTransferRate(512<<10, old[0])
	c.begin(old[0], api.RingChange{Add: []string{joins.Name}})
	c.awaitHalfTransferred(old[0])
	c.cut(c.nodes...)
	l.note("no power")
	l.end()
	for _, p := range c.nodes {
		c.must(p.Start())
	}
	c.ready(c.nodes...)
	c.awaitAllAlive(readyTime)
	l.begin()
	enough()
	c.awaitSettled(c.nodes...)
	l.mustPass()
	c.awaitInSync(repairTime)
}
