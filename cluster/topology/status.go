package topology

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// Timeouts of requests to other nodes.
const (
	progressTimeout = time.Second
	sizesTimeout    = 5 * time.Second
)

// ownReport returns this node's progress.
func (m *Manager) ownReport() progressReport {
	rep := progressReport{
		Progress:       m.ownProgress(),
		TransferStatus: m.config.Data.TransferStatus(),
		FreeSpace:      m.config.Data.FreeSpace(),
		DiskSize:       m.config.Data.DiskSize(),
		WasInRing:      m.config.Membership.WasInRing(),
		OutOfService:   m.config.OutOfService(),
		FencedBy:       m.config.Membership.FencedBy(),
		AutoRemoveS:    m.config.AutoRemove.Seconds(),
	}
	l := m.config.Membership.Layout()
	if l == nil {
		return rep
	}
	rep.Ring = l.Version()
	rep.SinceS = time.Since(m.firstSeenAt(l)).Seconds()
	rep.Revision = l.Revision()
	rep.Epoch = l.Epoch()
	if next, _ := m.undecidedFailover(l); next != nil {
		rep.FailoverSurvivors = regionsOf(next.TargetLayout().Members())
		rep.FailoverChange = describeLayout(next)
		rep.FailoverHash = next.Hash()
	}
	rep.AbsentS = m.remover.deadSeconds()
	rep.Refused = m.joiner.recentRefusal()

	m.mu.Lock()
	defer m.mu.Unlock()
	if l.Phase() == ring.Transferring && rep.Progress.Reached < rep.Ring && len(m.unreached) > 0 {
		rep.TransferStatus.Error = fmt.Sprintf("cannot reach the replica port of %s", joinNames(m.unreached))
	}
	return rep
}

// fetchProgressReports asks nodes for their progress.
func (m *Manager) fetchProgressReports(ctx context.Context, ids []ring.NodeID) map[ring.NodeID]progressReport {
	return rpc.Gather(ids, func(id ring.NodeID) (progressReport, error) {
		if id == m.self {
			return m.ownReport(), nil
		}
		epoch := m.epoch()
		request := progressRequest{Epoch: epoch, AllAcked: m.allAcked.Load()}
		rep, err := progressMethod.Call(ctx, m.config.RPC, id, request)
		rep.clamp()
		if rep.Epoch != epoch {
			rep.Progress = Progress{} // versions of different epochs are not comparable
		}
		return rep, err
	})
}

// fetchGroupSizes asks all live members for the sizes of their replica groups.
func (m *Manager) fetchGroupSizes(ctx context.Context, v *view) map[ring.NodeID][]GroupSize {
	ctx, cancel := context.WithTimeout(ctx, sizesTimeout)
	defer cancel()
	return rpc.Gather(v.liveMembers(), func(id ring.NodeID) ([]GroupSize, error) {
		if id == v.self {
			return m.config.Data.EstimateGroupSizes(ctx)
		}
		b, err := groupSizesMethod.Call(ctx, m.config.RPC, id, struct{}{})
		if err != nil {
			return nil, err
		}
		return readSizes(b, v.layout.Partitions())
	})
}

// fetchRecoveringGroups asks all live members in which replica groups they are recovering. This is
// separate from fetchGroupSizes, because a busy node may take long to estimate sizes, and a node
// that does not respond to this request counts as having lost everything.
func (m *Manager) fetchRecoveringGroups(ctx context.Context, v *view) map[ring.NodeID]recoveringGroups {
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()
	return rpc.Gather(v.liveMembers(), func(id ring.NodeID) (recoveringGroups, error) {
		if id == v.self {
			return newRecoveringGroups(m.config.Data.RecoveringGroups(), v.layout.Partitions()), nil
		}
		b, err := recoveringMethod.Call(ctx, m.config.RPC, id, struct{}{})
		if err != nil {
			return nil, err
		}
		return readRecovering(b, v.layout)
	})
}

// Progress describes the change in progress, the cleanup that is left from the last one, and why
// nodes that want to join are not added. It returns nil if there is nothing to report.
func (m *Manager) Progress(ctx context.Context) *api.RingProgress {
	v := m.snapshotView()
	if v.layout == nil {
		return nil
	}
	reports := m.fetchProgressReports(ctx, liveNodes(v))
	v.applyReports(reports)
	p := m.combineReports(v, reports)
	if p == nil || v.layout.Phase() == ring.Stable {
		return p
	}

	// Estimating the total is expensive, so it is done once per change.
	m.mu.Lock()
	change := m.seen.firstVersionOfChange(v.layout)
	receives := m.seen.expectedBytes
	cached := m.seen.estimatedFor == change
	m.mu.Unlock()
	if !cached {
		s := &planner{view: v, sizes: m.fetchGroupSizes(ctx, v)}
		receives = s.expectedBytes()
		if len(s.sizes) > 0 {
			m.mu.Lock()
			m.seen.estimatedFor = change
			m.seen.expectedBytes = receives
			m.mu.Unlock()
		}
	}
	estimateTotals(p, receives)
	return p
}

// LocalProgress is Progress as far as this node knows it, without the remaining amount. It is cheap
// enough for every scrape of the metrics.
func (m *Manager) LocalProgress() *api.RingProgress {
	v := m.snapshotView()
	if v.layout == nil {
		return nil
	}
	return m.combineReports(v, map[ring.NodeID]progressReport{v.self: m.ownReport()})
}

// estimateTotals sets the expected bytes of each node and of the whole change, and the remaining
// time. That time is unknown while no data moves or a required node is dead.
func estimateTotals(p *api.RingProgress, expectedBytes map[ring.NodeID]int64) {
	workLeft := false
	blocked := false
	for i := range p.Nodes {
		n := &p.Nodes[i]
		n.Expected = n.Received
		if n.ReplicaGroupsLeft > 0 || n.ReplicaGroups == 0 {
			// The node has not finished, or has not reported what it gains.
			n.Expected = max(n.Received, expectedBytes[ring.NodeID(n.ID)])
		}
		p.BytesTotal += n.Expected
		if n.ReplicaGroupsLeft > 0 || n.Expected > n.Received {
			workLeft = true
		}
		if n.Health != api.MemberAlive && n.State != "lost" {
			blocked = true
		}
	}

	switch {
	case blocked:
	// The remaining time is unknown.
	case !workLeft:
		p.RemainingS = new(float64)
	case p.Rate > 0 && p.BytesTotal > p.BytesDone:
		seconds := float64(p.BytesTotal-p.BytesDone) / p.Rate
		for _, n := range p.Nodes {
			if n.Rate > 0 {
				// The nodes that finish early do not speed up the slowest.
				seconds = max(seconds, float64(n.Expected-n.Received)/n.Rate)
			}
		}
		p.RemainingS = &seconds
	}
}

// combineReports combines the reports of the nodes. It returns nil if there is nothing to report.
func (m *Manager) combineReports(v *view, reports map[ring.NodeID]progressReport) *api.RingProgress {
	l := v.layout
	r := m.rolesOf(l)
	m.mu.Lock()
	firstVersion := m.seen.firstVersionOfChange(l)
	m.mu.Unlock()

	adds, removes := addedAndRemoved(l)
	p := &api.RingProgress{
		Ring:     l.Version(),
		Phase:    l.Phase().String(),
		SinceS:   layoutAgeSeconds(l, reports),
		Limit:    l.TransferLimit(),
		Adds:     adds,
		Removes:  removes,
		Lost:     v.names(l.LostMembers()),
		WaitsFor: []string{},
		Nodes:    []api.NodeProgress{},
	}
	stable := l.Phase() == ring.Stable
	if regions := planRegions(l); !stable && len(regions) > 1 {
		p.Regions = regions
	}

	transferErrors := map[ring.NodeID]string{}
	for _, n := range v.nodes {
		rep := reports[n.ID]
		if rep.TransferStatus.Ring < firstVersion { // the node has not begun, and reports on the previous change
			rep.TransferStatus = TransferStatus{}
		}
		transfer := rep.TransferStatus
		needsCleanup := transfer.Leftovers > 0 || transfer.Kept > 0 && !l.WillBeMember(n.ID)
		inChange := !stable && v.inLayout(n.ID)
		if !needsCleanup && !inChange {
			continue
		}

		node := nodeProgress(v, n, rep)
		p.Nodes = append(p.Nodes, node)
		p.BytesDone += node.Received
		p.Rate += transfer.Rate
		switch {
		case stable:
			p.WaitsFor = append(p.WaitsFor, describeCleanup(node, transfer, v.inLayout(n.ID)))
		case transfer.Rate == 0:
			transferErrors[n.ID] = transfer.Error
		}
	}

	p.WaitsFor = append(p.WaitsFor, m.joinObstacles(v)...)
	if refused := firstJoinRefusal(reports); refused != "" && v.hasMajority(l) {
		p.WaitsFor = append(p.WaitsFor, refused)
	}
	if stable && len(p.Nodes)+len(p.WaitsFor) == 0 {
		return nil
	}
	slices.SortFunc(p.Nodes, func(a, b api.NodeProgress) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	p.WaitsFor = append(p.WaitsFor, r.waitReasons(v, transferErrors)...)
	return p
}

// joinObstacles says why nodes that want to join are not added. Nodes with the same reason, such as
// those of a new region, share a sentence.
func (m *Manager) joinObstacles(v *view) []string {
	var reasons []string
	names := map[string][]string{} // by reason
	for _, n := range v.nodes {
		if v.inLayout(n.ID) || !n.WantsToJoin || !n.Alive {
			continue
		}
		_, reason := m.joiner.checkEligibility(v, n)
		reason = cmp.Or(v.noMajorityReason(v.layout), reason)
		if reason == "" {
			continue
		}
		if names[reason] == nil {
			reasons = append(reasons, reason)
		}
		names[reason] = append(names[reason], n.Name)
	}

	var sentences []string
	for _, reason := range reasons {
		slices.Sort(names[reason])
		sentences = append(sentences, fmt.Sprintf("%s not added: %s", namesWithIsOrAre(names[reason]), reason))
	}
	return sentences
}

// describeCleanup describes the data that a node still holds after a ring change, and what it is
// doing about it.
func describeCleanup(node api.NodeProgress, transfer TransferStatus, isMember bool) string {
	holds := fmt.Sprintf("still holds %s that it does not own", humanize.Plural(transfer.Leftovers, "partition"))
	action := "is deleting them"
	if transfer.Kept > 0 && !isMember {
		holds = fmt.Sprintf("holds %s for other nodes", humanize.Plural(int(min(transfer.Kept, 1<<31)), "object"))
		action = "is handing them off"
	}
	if node.Error != "" {
		action = "is stalled: " + node.Error
	}
	return fmt.Sprintf("%s %s, and %s", node.Name, holds, action)
}

// layoutAgeSeconds returns for how many seconds a layout has been in effect. It takes the longest
// time that any node reports: the others learned of the layout later, or have restarted.
func layoutAgeSeconds(l *ring.Layout, reports map[ring.NodeID]progressReport) float64 {
	longest := 0.0
	for _, rep := range reports {
		if rep.Ring == l.Version() {
			longest = max(longest, rep.SinceS)
		}
	}
	return longest
}

// nodeProgress converts a node's state and report for the API.
func nodeProgress(v *view, n Node, p progressReport) api.NodeProgress {
	l := v.layout
	out := api.NodeProgress{
		Name:   v.name(n.ID),
		ID:     string(n.ID),
		State:  "member",
		Health: api.MemberDead,
		Ring:   n.Ring,
	}
	switch {
	case l.Phase() != ring.Stable && !l.IsMember(n.ID) && l.WillBeMember(n.ID):
		out.State = "joining"
	case slices.Contains(l.LostMembers(), n.ID):
		out.State = "lost"
	case !l.WillBeMember(n.ID):
		out.State = "leaving"
	}
	switch {
	case n.Unreachable:
		out.Health = api.MemberUnreachable
	case n.Alive:
		out.Health = api.MemberAlive
	}
	out.Acked = n.Progress.Acked
	out.Synced = n.Progress.Synced
	out.Retired = n.Progress.Retired
	out.ReplicaGroupsLeft = p.TransferStatus.Left
	out.ReplicaGroups = p.TransferStatus.Groups
	out.Received = p.TransferStatus.Resumed + p.TransferStatus.Bytes
	out.Rate = p.TransferStatus.Rate
	out.CleanupReplicaGroups = p.TransferStatus.Leftovers
	if p.TransferStatus.Rate == 0 {
		// An old error does not matter while data moves.
		out.Error = p.TransferStatus.Error
	}
	return out
}
