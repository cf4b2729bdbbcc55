package gossip

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// A forced failover may have excluded a node while it was down. So before a node serves clients, it
// fetches the layouts of the members of the other regions. A failover completes only after a majority
// of some region has adopted it, so responses from half of each region prove that none has.
//
// Only responses from all members would prove that there was no rebuild, and a node must be able to
// restart while another one is down. So it relies on gossip, and stops serving as soon as that announces
// a later epoch, until it has fetched the layout.

const (
	// epochCheckTimeout is how long a node waits for that proof. A primary region must be able to
	// restart while another region is down, which looks the same as a network partition.
	epochCheckTimeout = 10 * time.Second

	epochCheckPoll  = 10 * time.Millisecond  // between evaluations of the responses
	epochCheckRetry = 200 * time.Millisecond // between requests to a member that does not respond
	maxRequestHold  = time.Second            // how long a client request waits for the check

	epochCheckReason = "asking other nodes whether a rebuild or a forced failover has excluded this node: retry in a few seconds, or use another node"
)

// epochCheck asks the other regions for a forced failover, once after each start.
type epochCheck struct {
	*agent
	table   *nodeTable
	layouts *layoutManager
	done    chan struct{} // closed by checkEpoch
}

// AwaitEpochCheck reports whether this node has finished asking other nodes for a forced
// failover. If it has not, AwaitEpochCheck first waits for up to a second, or until ctx ends.
func (m *Membership) AwaitEpochCheck(ctx context.Context) bool {
	return m.epoch.await(ctx)
}

// IsCheckingEpoch reports whether AwaitEpochCheck would wait. It never blocks.
func (m *Membership) IsCheckingEpoch() bool { return m.epoch.isCheckingEpoch() }

func (c *epochCheck) await(ctx context.Context) bool {
	if !c.isCheckingEpoch() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, maxRequestHold)
	defer cancel()
	for c.isCheckingEpoch() {
		if pacing.Sleep(ctx, epochCheckPoll) != nil {
			return false
		}
	}
	return true
}

func (c *epochCheck) isCheckingEpoch() bool { return c.isAskingRegions() || c.seesLaterEpoch() }

func (c *epochCheck) isAskingRegions() bool {
	select {
	case <-c.done:
		return false
	default:
		l := c.layout()
		return l != nil && len(l.Regions()) > 1 && !c.local.isFenced()
	}
}

// checkEpoch runs once, as soon as this node has a layout, and closes done at the end.
func (c *epochCheck) checkEpoch() {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	for c.layout() == nil {
		if pacing.Sleep(ctx, epochCheckRetry) != nil {
			return
		}
	}

	deadline := time.Now().Add(epochCheckTimeout)
	responses := epochResponses{}
	for c.isAskingRegions() {
		l := c.layout()
		own := c.config.Region
		if self, inRing := l.Member(c.config.Self); inRing {
			own = self.Region
		}
		for _, member := range l.Members() {
			if member.Region != own && responses[member.ID] == nil {
				responded := new(atomic.Bool)
				responses[member.ID] = responded
				c.loops.Go(func() { responded.Store(c.adoptLayoutOf(ctx, member.ID)) })
			}
		}

		silent := responses.silentRegions(l, own)
		if len(silent) == 0 {
			break
		}
		if time.Now().After(deadline) && !c.seesLaterEpoch() {
			c.log.Warn("other regions do not respond; serving without them: if one has taken over by a forced failover, stop this node", "regions", silent)
			break
		}
		if pacing.Sleep(ctx, epochCheckPoll) != nil {
			return
		}
	}
	close(c.done)
}

// epochResponses records, for each member that was asked, whether it has sent a layout that does not
// exclude this node.
type epochResponses map[ring.NodeID]*atomic.Bool

// silentRegions lists the other regions in which the members that have not responded are a majority.
func (r epochResponses) silentRegions(l *ring.Layout, own string) (names []string) {
	isSilent := func(id ring.NodeID) bool { return l.IsSurvivingMember(id) && !r[id].Load() }
	for _, region := range l.Regions() {
		if region.Name == own {
			continue
		}
		if silent, members := l.CountInRegion(region.Name, isSilent); 2*silent > members {
			names = append(names, region.Name)
		}
	}
	return names
}

// adoptLayoutOf fetches a member's layout and adopts it if it is newer, which may fence this node. It
// retries until that succeeds, and returns false if ctx ends first.
func (c *epochCheck) adoptLayoutOf(ctx context.Context, id ring.NodeID) bool {
	for {
		n := c.table.currentView().nodes[id]
		if n == nil {
			return false // no longer a member
		}
		l, err := c.layouts.fetchLayoutFrom(n)
		if err == nil {
			_, err = c.layouts.adoptReceivedLayout(l, "fetched from "+n.Name)
		}
		if err == nil {
			return true
		}
		c.log.Debug("a member of another region has not confirmed the ring", "node", n.Name, "error", err)
		if pacing.Sleep(ctx, epochCheckRetry) != nil {
			return false
		}
	}
}

// seesLaterEpoch reports whether a live node announces a forced failover that this node has not fetched.
func (c *epochCheck) seesLaterEpoch() bool {
	l := c.layout()
	return l != nil && c.table.currentView().newestEpoch > l.Epoch() && !c.local.isFenced()
}
