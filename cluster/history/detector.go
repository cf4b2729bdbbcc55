package history

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
)

// Kinds of events. They are part of the API.
const (
	nodeStarted     = "node_started"
	nodeStopped     = "node_stopped" // a graceful shutdown
	nodeDown        = "node_down"
	nodeUp          = "node_up"
	writesDelivered = "writes_delivered" // all hints for a node were delivered
	requestsFailed  = "requests_failed"
	ringFormed      = "ring_formed"
	ringChanging    = "ring_changing"
	ringChanged     = "ring_changed"
	forcedFailover  = "forced_failover"
	ringRebuilt     = "ring_rebuilt"
	nodeFenced      = "node_fenced"
	diskFull        = "disk_full"
	diskHasRoom     = "disk_has_room"
	damageFound     = "damage_found"
	dataLost        = "data_lost"
	dataRestored    = "data_restored"
	readOnly        = "read_only"
	writesAllowed   = "writes_allowed"
	writesRecovered = "writes_recovered" // see api.RecoveredSuffix
	jobSucceeded    = "job_succeeded"
	jobFailed       = "job_failed"
	operatorAction  = "operator"
)

// Node is another node, as this one sees it.
type Node struct {
	ID, Name string
	Alive    bool
	Stopping bool // it has announced a graceful shutdown
}

// ClusterState is a node's view of the cluster at one instant. Events are derived from its changes.
type ClusterState struct {
	Nodes   []Node                    // all other nodes
	Ring    uint64                    // the ring version; 0 if there is no ring
	Stable  bool                      // no ring change is in progress
	Change  string                    // what the change in progress does, such as "it adds n4"
	Members []string                  // sorted names
	Regions map[string]api.RegionRole // by region name

	IsMember bool // this node is one of Members

	MemberIDs   map[string]string // the ID of each member, by name
	AutoRemoved []string          // IDs of the former members that were removed automatically

	Failovers int      // forced failovers in the history of the ring
	Rebuilt   bool     // the last of them was a rebuild
	Lost      []string // dead members that the change in progress removes
	Fenced    bool     // a forced failover has excluded this node

	// PendingHints is the number of hints for each node, by ID. It also lists nodes whose hints
	// were dropped and that are not repaired yet. It is nil while the hints have not been counted.
	PendingHints map[string]int64

	DiskFull bool
	Loss     string // describes the data that this node is recovering; "" if none
	Damaged  uint64 // corrupt objects found since the node started
	ReadOnly string // the operator's reason for read-only mode; "" if writes are allowed
}

// liveNodes counts the live nodes, including this one.
func (s *ClusterState) liveNodes() uint64 {
	count := uint64(1)
	for _, n := range s.Nodes {
		if n.Alive {
			count++
		}
	}
	return count
}

// episode is a condition that lasts for some time, such as the outage of a node.
type episode struct {
	since time.Time
	last  time.Time // when it was last seen
	count int64
}

// Failed requests are reported as one event once none has failed for failureQuietPeriod. So that an
// ongoing outage is visible, they are also reported after firstFailureReport, and then at doubling
// intervals.
const (
	failureQuietPeriod = 10 * time.Second
	firstFailureReport = 30 * time.Second
)

// minHintEventDuration is how long hints must have been pending for their delivery to be an event.
const minHintEventDuration = 5 * time.Second

// eventDetector derives events from successive states. The first state is the baseline and causes no
// events, except for problems of this node: without them, the log would suggest that the restart
// had resolved those problems.
type eventDetector struct {
	self        string // name of this node
	initialized bool
	state       ClusterState // the previous state

	alive        map[string]bool    // by node ID
	outages      map[string]episode // nodes that went down while this process ran, by ID
	pendingHints map[string]episode // by node ID

	failures    episode       // failed requests that are not reported yet
	reportAfter time.Duration // how long failures may continue before they are reported

	ringChange episode
	members    []string                  // of the last stable ring
	memberIDs  map[string]string         // of the last stable ring
	regions    map[string]api.RegionRole // of the last stable ring

	diskFull episode
	dataLoss episode
}

// detectEvents returns the events between the previous state and this one. failed is the number of
// client requests that failed in that time.
func (d *eventDetector) detectEvents(now time.Time, state ClusterState, failed uint64) []api.Event {
	var events []api.Event
	emit := func(kind, node string, ended episode, event api.Event) {
		event.Kind = kind
		event.Node = node
		event.At = now
		if !ended.since.IsZero() {
			event.DurationS = now.Sub(ended.since).Seconds()
		}
		events = append(events, event)
	}
	if !d.initialized {
		d.setBaseline(state)
	}

	d.detectNodeChanges(now, state, emit)
	d.detectFailover(state, emit)
	d.detectRingChanges(now, state, emit)
	if state.PendingHints != nil {
		d.detectHintsDelivered(now, state, emit)
	}
	if event, ok := d.detectFailedRequests(now, failed); ok {
		events = append(events, event)
	}
	d.detectDiskChanges(now, state, emit)
	if d.state.Ring != 0 {
		// Without a ring, this node did not know whether the cluster was read-only.
		d.detectReadOnly(state, emit)
	}
	d.state = state
	return events
}

func (d *eventDetector) setBaseline(state ClusterState) {
	d.initialized = true
	d.alive = map[string]bool{}
	d.outages = map[string]episode{}
	d.pendingHints = map[string]episode{}
	d.reportAfter = firstFailureReport
	d.rememberRing(state)
	for _, node := range state.Nodes {
		d.alive[node.ID] = node.Alive
	}
	d.state = ClusterState{Ring: state.Ring, Stable: state.Stable, Damaged: state.Damaged, ReadOnly: state.ReadOnly, Failovers: state.Failovers}
}

// detectFailedRequests accumulates failures, and returns an event when they are due to be reported.
func (d *eventDetector) detectFailedRequests(now time.Time, failed uint64) (event api.Event, due bool) {
	if failed > 0 {
		if d.failures.since.IsZero() {
			d.failures.since = now
		}
		d.failures.last = now
		d.failures.count += int64(failed)
	}

	failures := d.failures
	ended := now.Sub(failures.last) >= failureQuietPeriod
	due = failures.count > 0 && (ended || now.Sub(failures.since) >= d.reportAfter)
	if due {
		event = api.Event{
			Kind:      requestsFailed,
			At:        failures.since,
			DurationS: failures.last.Sub(failures.since).Seconds() + 1,
			Count:     failures.count,
		}
		d.failures = episode{last: failures.last}
		d.reportAfter *= 2
	}
	if ended {
		d.reportAfter = firstFailureReport
	}
	return event, due
}

// emitFunc records an event. If the event ends an episode, that episode gives its duration.
type emitFunc = func(kind, node string, began episode, e api.Event)

func (d *eventDetector) detectNodeChanges(now time.Time, state ClusterState, emit emitFunc) {
	for _, n := range state.Nodes {
		was, known := d.alive[n.ID]
		d.alive[n.ID] = n.Alive
		gone, away := d.outages[n.ID]
		switch {
		case known && was && !n.Alive:
			d.outages[n.ID] = episode{since: now}
			kind := nodeDown
			if n.Stopping {
				kind = nodeStopped
			}
			emit(kind, n.Name, episode{}, api.Event{NodeID: n.ID})
		case away && n.Alive:
			delete(d.outages, n.ID)
			emit(nodeUp, n.Name, gone, api.Event{NodeID: n.ID})
		}
	}
	for id := range d.alive { // nodes that left long ago are forgotten by gossip, too
		if !slices.ContainsFunc(state.Nodes, func(n Node) bool { return n.ID == id }) {
			delete(d.alive, id)
			delete(d.outages, id)
		}
	}
}

// detectHintsDelivered reports members that have received all their hints. Hints for a node that has
// left were dropped or sent to others, and cause no event, even if it still runs or another node has
// taken its name.
func (d *eventDetector) detectHintsDelivered(now time.Time, state ClusterState, emit emitFunc) {
	for id, n := range state.PendingHints {
		o := d.pendingHints[id]
		if o.since.IsZero() {
			o.since = now
		}
		o.count = max(o.count, n)
		d.pendingHints[id] = o
	}
	for id, o := range d.pendingHints {
		if _, waits := state.PendingHints[id]; waits {
			continue
		}
		delete(d.pendingHints, id)
		if o.count == 0 || now.Sub(o.since) < minHintEventDuration {
			continue
		}
		for _, n := range state.Nodes {
			isMember := state.MemberIDs[n.Name] == id && !slices.Contains(state.Lost, n.Name)
			if n.ID == id && n.Alive && isMember {
				emit(writesDelivered, n.Name, o, api.Event{Count: o.count})
			}
		}
	}
}

func (d *eventDetector) detectRingChanges(now time.Time, state ClusterState, emit emitFunc) {
	switch {
	case state.Ring == 0 || state.Ring == d.state.Ring && state.Stable == d.state.Stable:
	case d.state.Ring == 0 && (state.Ring > 1 || !state.IsMember || state.Loss != ""):
		// This node has found an existing cluster, which may still have its first ring.
		d.rememberRing(state)
	case d.state.Ring == 0:
		emit(ringFormed, "", episode{}, api.Event{
			Ring:   state.Ring,
			Detail: strings.Join(state.Members, ", "),
		})
		d.rememberRing(state)
	case !state.Stable && d.state.Stable:
		d.ringChange.since = now
		emit(ringChanging, "", episode{}, api.Event{Ring: state.Ring, Detail: state.Change})
	case state.Stable:
		changes := append(describeRegionChanges(d.regions, state.Regions), d.describeMemberChanges(state)...)
		emit(ringChanged, "", d.ringChange, api.Event{Ring: state.Ring, Detail: strings.Join(changes, ", "), Removed: d.removedMembers(state)})
		d.ringChange = episode{}
		d.rememberRing(state)
	}
}

// removedMembers names the members of the last stable ring that have left or were replaced.
func (d *eventDetector) removedMembers(state ClusterState) []string {
	remaining := slices.Collect(maps.Values(state.MemberIDs))
	return slices.DeleteFunc(slices.Clone(d.members), func(name string) bool {
		return slices.Contains(remaining, d.memberIDs[name])
	})
}

func (d *eventDetector) rememberRing(state ClusterState) {
	d.members = state.Members
	d.memberIDs = state.MemberIDs
	d.regions = state.Regions
}

// detectFailover reports a forced failover, on a surviving node or on a fenced one.
func (d *eventDetector) detectFailover(state ClusterState, emit emitFunc) {
	if state.Fenced && !d.state.Fenced {
		emit(nodeFenced, d.self, episode{}, api.Event{})
	}
	if d.state.Ring == 0 || state.Failovers <= d.state.Failovers {
		return
	}
	if state.Rebuilt {
		emit(ringRebuilt, "", episode{}, api.Event{})
		return
	}
	lost := state.Lost
	if state.Stable { // it started and finished between two samples
		lost = slices.DeleteFunc(slices.Clone(d.members), func(name string) bool { return slices.Contains(state.Members, name) })
	}
	emit(forcedFailover, "", episode{}, api.Event{Detail: strings.Join(lost, ", ")})
}

// describeRegionChanges says which regions were added or removed, or have another role.
func describeRegionChanges(before, after map[string]api.RegionRole) (changes []string) {
	for _, name := range slices.Sorted(maps.Keys(after)) {
		switch role := after[name]; {
		case before[name] == role:
		case before[name] == "":
			changes = append(changes, fmt.Sprintf("region %s was added as a %s", name, role))
		case role == api.RolePrimary:
			changes = append(changes, fmt.Sprintf("region %s was promoted to primary", name))
		default:
			changes = append(changes, fmt.Sprintf("region %s became a read replica", name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if after[name] == "" {
			changes = append(changes, fmt.Sprintf("region %s was removed", name))
		}
	}
	return changes
}

// describeMemberChanges describes which members have joined, were replaced by a node with the same
// name, were renamed, or have left since the last stable ring.
func (d *eventDetector) describeMemberChanges(state ClusterState) []string {
	oldNames := map[string]string{} // by ID
	for name, id := range d.memberIDs {
		oldNames[id] = name
	}

	var parts, renamed []string
	for _, name := range state.Members {
		oldName, wasMember := oldNames[state.MemberIDs[name]]
		switch {
		case wasMember && oldName != name:
			parts = append(parts, oldName+" was renamed to "+name)
			renamed = append(renamed, oldName)
		case !slices.Contains(d.members, name):
			parts = append(parts, name+" joined")
		case d.memberIDs[name] != state.MemberIDs[name]:
			parts = append(parts, name+" was replaced")
		}
	}
	for _, name := range d.members {
		switch {
		case slices.Contains(state.Members, name), slices.Contains(renamed, name):
		case slices.Contains(state.AutoRemoved, d.memberIDs[name]):
			parts = append(parts, name+" was dead and was removed automatically")
		default:
			parts = append(parts, name+" left")
		}
	}
	return parts
}

// detectReadOnly reports that read-only mode was turned on or off.
func (d *eventDetector) detectReadOnly(state ClusterState, emit emitFunc) {
	was := &d.state
	switch {
	case state.ReadOnly != "" && state.ReadOnly != was.ReadOnly:
		emit(readOnly, "", episode{}, api.Event{Detail: state.ReadOnly})
	case state.ReadOnly == "" && was.ReadOnly != "":
		emit(writesAllowed, "", episode{}, api.Event{})
	}
}

// detectDiskChanges reports corruption, a full disk and data loss, and the end of the last two.
func (d *eventDetector) detectDiskChanges(now time.Time, state ClusterState, emit emitFunc) {
	if state.Damaged > d.state.Damaged {
		emit(damageFound, d.self, episode{}, api.Event{Count: int64(state.Damaged - d.state.Damaged)})
	}

	switch {
	case state.DiskFull && !d.state.DiskFull:
		d.diskFull.since = now
		emit(diskFull, d.self, episode{}, api.Event{})
	case !state.DiskFull && d.state.DiskFull:
		emit(diskHasRoom, d.self, d.diskFull, api.Event{})
		d.diskFull = episode{}
	}

	switch {
	case state.Loss != "" && d.state.Loss == "":
		d.dataLoss.since = now
		emit(dataLost, d.self, episode{}, api.Event{Detail: state.Loss})
	case state.Loss == "" && d.state.Loss != "":
		emit(dataRestored, d.self, d.dataLoss, api.Event{})
		d.dataLoss = episode{}
	}
}
