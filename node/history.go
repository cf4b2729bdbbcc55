package node

import (
	"runtime/metrics"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/history"
	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/gossip"
	apimetrics "github.com/rondodb/rondo/httpapi/metrics"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// newHistory returns the recorder of this node's metrics and events.
func (n *Node) newHistory() *history.Recorder {
	return history.New(history.Config{
		// A file of events in an emptied directory would make the next start refuse it.
		CheckDir: n.checkDirectory,
		Logger:   n.log,
		Name: func() string {
			if in := n.currentInstance(); in != nil {
				return in.nodeName(in.store.NodeID())
			}
			return n.config.Name
		},
		Read: func(r *history.Reading, s *history.ClusterState) bool {
			in := n.currentInstance()
			if in == nil {
				return false
			}
			store := in.store.Stats()
			in.sampleMetrics(r, &store)
			in.sampleClusterState(s, &store)
			return true
		},
		CatchingUp: func() bool {
			in := n.currentInstance()
			return in != nil && in.repairer.CatchingUpPartitions() > 0
		},
		PeerLags: func() map[string]time.Duration {
			if in := n.currentInstance(); in != nil {
				return in.peerLagsByID()
			}
			return nil
		},
	})
}

// eventDir is the directory for the events. Simulations have none.
type eventDir string

// openHistory loads the events of earlier runs, and records this start.
func (n *Node) openHistory(in *instance) {
	if dir := applyConfigHook(n.config.machine, eventDir(n.config.Data)); dir != "" {
		n.history.Open(string(dir))
	}
	n.history.RecordStart(in.store.Stats().UncleanStart)
}

// sampleMetrics samples all metrics. It is cheap enough to call every second.
func (in *instance) sampleMetrics(r *history.Reading, store *storage.Stats) {
	load := in.api.RequestTotals()
	repairs := in.repairer.RepairTotals()
	r[history.Reads] = load.Reads
	r[history.Writes] = load.Writes
	r[history.Failed] = load.Failed
	r[history.InFlight] = uint64(load.InFlight)
	r[history.Clients] = uint64(load.Connections)
	r[history.Conflicts] = load.Events[quorum.EventConflict]
	r[history.ReadRepairs] = load.Events[quorum.EventReadRepair]
	r[history.Hedges] = load.Events[quorum.EventHedge]
	r[history.HintsStored] = load.Events[quorum.EventHint]
	r[history.Exchanged] = uint64(repairs.ObjectsReceived)
	for _, p := range in.client.Stats() {
		r[history.Received] += p.BytesIn
		r[history.Sent] += p.BytesOut
	}
	in.sampleConsistency(r)
	r[history.Syncs] = store.Syncs
	r[history.CPU] = uint64(cpuTime().Microseconds())
	for at, d := range map[int]apimetrics.DurationHistogram{
		history.ReadTimes: load.ReadTimes, history.WriteTimes: load.WriteTimes,
		history.SyncTimes: apimetrics.DurationHistogram(store.JournalSyncs),
	} {
		r.SetHistogram(at, d.Bounds, d.Counts)
	}
	r[history.Keys] = uint64(store.LiveKeys)
	r[history.DiskBytes] = uint64(store.DiskBytes)
	r[history.Recovering] = uint64(max(store.RecoveringGroups, 0))
	r[history.Memory] = runtimeMemory() + store.CacheBytes
	if store.TotalBytes > 0 {
		r[history.DiskUsed] = uint64(1000 - 1000*store.FreeBytes/store.TotalBytes)
	}
	if store.Full {
		r[history.FullDisks] = 1
	}
	hints, _ := in.store.Hints().HintStats()
	for _, h := range hints {
		r[history.HintsPending] += uint64(max(h.Count, 0))
	}
}

// runtimeMemory returns the memory that the Go runtime holds, in bytes.
func runtimeMemory() uint64 {
	sample := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(sample)
	return sample[0].Value.Uint64() - sample[1].Value.Uint64()
}

// nodesToQuery lists this node and otherNodes, for reports about the whole cluster.
func (in *instance) nodesToQuery() []rpc.Node {
	self := in.store.NodeID()
	nodes := []rpc.Node{{ID: self, Name: in.nodeName(self), Alive: true}}
	for _, other := range in.otherNodes() {
		// An unreachable node is called too: it may be serving clients.
		id := ring.NodeID(other.ID)
		nodes = append(nodes, rpc.Node{ID: id, Name: other.Name, Alive: in.members.Alive(id)})
	}
	for i := range nodes {
		// A name means the ring's member, or the node that is about to replace it. A replaced node goes by its ID.
		if n, known := in.members.Node(nodes[i].ID); known && !n.WantsToJoin && in.members.IsNameTaken(n.ID, n.Name) {
			nodes[i].Name = string(n.ID)
		}
	}
	return nodes
}

// otherNodes lists the other members of the ring, and live nodes that are not members.
func (in *instance) otherNodes() (out []history.Node) {
	layout := in.members.Membership.Layout()
	for _, n := range in.members.Nodes() {
		if n.ID == in.store.NodeID() || n.Health == gossip.Dead && !n.Member {
			continue
		}
		known := ringMember(layout, ring.Member{ID: n.ID, Name: n.Name})
		out = append(out, history.Node{
			ID:       string(n.ID),
			Name:     known.Name,
			Alive:    n.Health == gossip.Alive,
			Stopping: n.Draining,
		})
	}
	return out
}

// sampleClusterState fills in this node's view of the cluster.
func (in *instance) sampleClusterState(s *history.ClusterState, store *storage.Stats) {
	s.Nodes = in.otherNodes()
	if layout := in.members.Membership.Layout(); layout != nil {
		s.Ring = layout.Version()
		s.Stable = layout.Phase() == ring.Stable
		if !s.Stable {
			s.Change = "it " + topology.DescribeChange(layout)
		}
		s.IsMember = layout.IsMember(in.store.NodeID())
		s.MemberIDs = map[string]string{}
		for _, m := range layout.Members() {
			s.Members = append(s.Members, m.Name)
			s.MemberIDs[m.Name] = string(m.ID)
		}
		for _, removed := range layout.AutoRemovedMembers() {
			s.AutoRemoved = append(s.AutoRemoved, string(removed.ID))
		}
		slices.Sort(s.Members)
		s.Regions = map[string]api.RegionRole{}
		for _, r := range layout.Regions() {
			s.Regions[r.Name] = api.RoleOf(r.ReadReplica)
		}
		s.Failovers = layout.Epoch().Failovers()
		s.Rebuilt = layout.WasRebuilt()
		for _, id := range layout.LostMembers() {
			s.Lost = append(s.Lost, in.nodeName(id))
		}
		slices.Sort(s.Lost)
	}
	s.Fenced = in.members.Fenced()
	if hints, known := in.store.Hints().HintStats(); known {
		s.PendingHints = map[string]int64{}
		for _, h := range hints {
			s.PendingHints[string(h.Target)] = h.Count
		}
	}
	s.ReadOnly = ring.ReadOnlyReason(in.Layout())
	s.DiskFull = store.Full
	s.Loss = store.DataLoss
	// Partitions that a node gains or hands over are also excluded from read quorums, but it has lost nothing.
	if store.Restored && s.Stable && len(in.ownedRecoveringGroups(in.members.Membership.Layout())) > 0 {
		s.Loss = "its data directory is an old copy"
	}
	s.Damaged = store.CorruptObjects + uint64(in.repairer.RepairTotals().DamagedObjects)
}
