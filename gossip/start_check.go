package gossip

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// While a node was down, the ring, the bucket settings and the users may have changed. So before it
// serves clients, it waits for the stamps of the other members, which the join loop's first round
// collects, and for any newer layout that they announce.
//
// A forced failover may even have excluded it. So it also fetches the layouts of the members of the
// other regions. A failover completes only after a majority of some region has adopted it, so responses
// from half of each region prove that none has.
//
// Only responses from all members would prove that there was no rebuild, and a node must be able to
// restart while another one is down. So it relies on gossip, and stops serving as soon as that announces
// a later epoch, until it has fetched the layout.

const (
	// discoveryTimeout is how long a node waits for all members. After that, one is enough.
	discoveryTimeout = time.Second

	// startCheckTimeout limits the whole check. A node must be able to restart while all others are
	// down, which looks the same as a network partition.
	startCheckTimeout = 10 * time.Second

	startCheckPoll  = 10 * time.Millisecond  // between evaluations of the responses
	startCheckRetry = 200 * time.Millisecond // between requests to a member that does not respond
	maxRequestHold  = time.Second            // how long a client request waits for the check
)

// StartCheckReason says why a node does not serve before StartChecked, or while IsCheckingEpoch.
const StartCheckReason = "asking other nodes for the current ring, settings and users: retry in a few seconds, or use another node"

// startCheck brings this node's layout up to date, once after each start.
type startCheck struct {
	*agent
	table   *nodeTable
	stamps  *stampExchange
	layouts *layoutManager
	done    chan struct{} // closed by run
}

// StartChecked returns a channel that is closed once this node has the newest layout of the members that
// respond, or at most ten seconds after it has any layout. It must not serve clients before that.
func (m *Membership) StartChecked() <-chan struct{} { return m.start.done }

// AwaitEpochCheck reports whether this node has finished asking other nodes for a forced
// failover. If it has not, AwaitEpochCheck first waits for up to a second, or until ctx ends.
func (m *Membership) AwaitEpochCheck(ctx context.Context) bool {
	return m.start.await(ctx)
}

// IsCheckingEpoch reports whether AwaitEpochCheck would wait. It never blocks.
func (m *Membership) IsCheckingEpoch() bool { return m.start.isCheckingEpoch() }

func (c *startCheck) await(ctx context.Context) bool {
	if !c.isCheckingEpoch() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, maxRequestHold)
	defer cancel()
	for c.isCheckingEpoch() {
		if pacing.Sleep(ctx, startCheckPoll) != nil {
			return false
		}
	}
	return true
}

func (c *startCheck) isCheckingEpoch() bool { return c.isAskingRegions() || c.seesLaterEpoch() }

func (c *startCheck) isAskingRegions() bool {
	select {
	case <-c.done:
		return false
	default:
		l := c.layout()
		return l != nil && len(l.Regions()) > 1 && !c.local.isFenced()
	}
}

// run performs the check as soon as this node has a layout, and closes done at the end.
func (c *startCheck) run() {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	isRestart := c.layout() != nil
	select {
	case <-c.layouts.hasLayout:
	case <-ctx.Done():
		return
	}

	deadline := time.Now().Add(startCheckTimeout)
	responses := epochResponses{}
	for {
		silent := c.fetchLayouts(ctx, responses)
		members := c.countOtherMembers()
		var heardEnough bool
		if isRestart {
			c.requestMissingStamps(members)
			heardEnough = c.hasEnoughStamps(members)
		} else { // the layout has just arrived, so it needs no stamps
			heardEnough = c.isDiscoveryOver(members.up, members.total)
		}
		isCurrent := heardEnough && c.hasNewestLayout()
		if len(silent) == 0 && isCurrent {
			break
		}
		if time.Now().After(deadline) {
			c.logTimeout(silent)
			break
		}
		if pacing.Sleep(ctx, startCheckPoll) != nil {
			return
		}
	}
	close(c.done)
}

func (c *startCheck) hasNewestLayout() bool { return len(c.layouts.nodesWithNewerLayout()) == 0 }

func (c *startCheck) logTimeout(silentRegions []string) {
	if len(silentRegions) > 0 {
		c.log.Warn("other regions do not respond; serving without them: if one has taken over by a forced failover, stop this node", "regions", silentRegions)
		return
	}
	c.log.Warn("cannot get the current ring, settings and users from another node; continuing with those on disk")
}

// memberCounts says how much this node knows about the other members.
type memberCounts struct {
	total   int
	up      int
	stamped int // those that are up, and have sent their stamp
}

func (c *startCheck) countOtherMembers() memberCounts {
	l := c.layout()
	v := c.table.currentView()
	var counts memberCounts
	for _, member := range l.AllMembers() {
		if member.ID == c.config.Self {
			continue
		}
		counts.total++
		n := v.nodes[member.ID]
		if n == nil || !n.up {
			continue
		}
		counts.up++
		if n.currentStamp() != nil {
			counts.stamped++
		}
	}
	return counts
}

// requestMissingStamps asks the members that this node knows only through others. While one is down, the
// check lasts until discoveryTimeout anyway.
func (c *startCheck) requestMissingStamps(members memberCounts) {
	if members.up == members.total && members.stamped < members.up {
		c.stamps.confirmLayout(c.layout())
	}
}

// hasEnoughStamps reports whether a restarted node need not wait for further members.
func (c *startCheck) hasEnoughStamps(members memberCounts) bool {
	if members.stamped > 0 && !c.config.IsAccepted() {
		return false // they may be waiting for another process with this id
	}
	return c.isDiscoveryOver(members.stamped, members.total)
}

// isDiscoveryOver reports whether this node has heard from all other members, or has tried long enough.
func (c *startCheck) isDiscoveryOver(heard, others int) bool {
	// The members may have new addresses, and a single node may have been given the seeds of a cluster.
	hasTargets := others > 0 || len(c.config.Join) > 0
	if heard == 0 && hasTargets && !c.seedsTried.Load() {
		return false
	}
	return heard == others || time.Since(c.table.currentView().openedAt) >= discoveryTimeout
}

// fetchLayouts starts to fetch the layout of each member of another region that is not in responses
// yet, and of all members if gossip finds nobody. It returns the regions whose proof is missing.
func (c *startCheck) fetchLayouts(ctx context.Context, responses epochResponses) (silent []string) {
	l := c.layout()
	v := c.table.currentView()
	gossipMayBeBlocked := v.livePeers == 0 && time.Since(v.openedAt) >= startCheckRetry
	needsProof := c.isAskingRegions()
	own := c.config.Region
	if self, inRing := l.Member(c.config.Self); inRing {
		own = self.Region
	}
	for _, member := range l.Members() {
		isWanted := gossipMayBeBlocked || needsProof && member.Region != own
		if isWanted && member.ID != c.config.Self && responses[member.ID] == nil {
			responded := new(atomic.Bool)
			responses[member.ID] = responded
			c.loops.Go(func() { responded.Store(c.adoptLayoutOf(ctx, member.ID)) })
		}
	}
	if !needsProof {
		return nil
	}
	return responses.silentRegions(l, own)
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
func (c *startCheck) adoptLayoutOf(ctx context.Context, id ring.NodeID) bool {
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
		c.log.Debug("a member has not confirmed the ring", "node", n.Name, "error", err)
		if pacing.Sleep(ctx, startCheckRetry) != nil {
			return false
		}
	}
}

// seesLaterEpoch reports whether a live node announces a forced failover that this node has not fetched.
func (c *startCheck) seesLaterEpoch() bool {
	l := c.layout()
	return l != nil && c.table.currentView().newestEpoch > l.Epoch() && !c.local.isFenced()
}
