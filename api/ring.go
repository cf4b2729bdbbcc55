package api

// Ring is the response to GET /v1/cluster/ring: the owners of each partition.
type Ring struct {
	ResponseMeta
	Ring  uint64 `json:"ring"`
	Hash  string `json:"hash"`  // 16 hexadecimal digits
	N     int    `json:"n"`     // how many owners of each partition are listed, in all regions together
	Phase string `json:"phase"` // stable, transferring or joint
	// MinVersion is the version whose joint phase installed the current owners; 0 for the first
	// ring.
	MinVersion uint64 `json:"min_version"`
	// Change is the ring change in progress or being cleaned up, or nil.
	Change     *RingProgress `json:"change"`
	Partitions []Partition   `json:"partitions"`
}

// Changing reports whether a change is in progress.
func (r *Ring) Changing() bool { return r.Phase != "" && r.Phase != "stable" }

// Partition is a range of keys, with the names of its owners in order of preference.
type Partition struct {
	ID     int      `json:"id"`
	Owners []string `json:"owners"`
	// Pending lists the owners after the ring change in progress; nil if they do not change.
	Pending []string `json:"pending,omitempty"`
}

// RingChange is a requested change of the ring. Nodes are given by name or id.
type RingChange struct {
	Add     []string               `json:"add,omitempty"`
	Remove  []string               `json:"remove,omitempty"`
	Replace []Replacement          `json:"replace,omitempty"`
	Set     map[string]RingSetting `json:"set,omitempty"`

	// Regions adds regions, removes them or changes their roles, by name.
	Regions map[string]RegionChange `json:"regions,omitempty"`

	// Promote makes a region the only primary one. The other regions become read replicas.
	Promote string `json:"promote,omitempty"`

	// Force makes Promote a forced failover, which needs no majority of the members. Unreachable
	// members, and regions without a reachable majority, are removed and permanently fenced. Writes
	// that only they hold are lost. The other regions keep their roles. Force can be combined only
	// with AcceptLoss, Plan and DryRun.
	Force bool `json:"force,omitempty"`

	// Rebuild replaces all dead members with new nodes after the ring has lost its majority. The dead
	// members are permanently fenced, and writes that only they hold are lost. Rebuild needs
	// AcceptLoss, except in a dry run. Apart from these, it can be combined only with Plan.
	Rebuild bool `json:"rebuild,omitempty"`

	// AcceptLoss allows a change that may lose data: when more than half of a partition's owners
	// are dead or have lost their data, or when a partition moves away from its only owner and that
	// owner has lost data. Writes that only those owners acknowledged then read as never written.
	// A forced failover needs it only if a partition would have no replica left.
	AcceptLoss bool `json:"accept_loss,omitempty"`

	// Plan, if set, is the RingPlan.ID of a reviewed plan. The change is refused if the plan has
	// changed since.
	Plan string `json:"plan,omitempty"`

	DryRun bool `json:"dry_run,omitempty"` // only return the plan
}

// RegionChange changes one region. Remove excludes the other fields.
type RegionChange struct {
	// Add adds a new region, with all live nodes that were started in it.
	Add bool `json:"add,omitempty"`
	// Remove removes the region with all its members.
	Remove bool `json:"remove,omitempty"`
	// Role is the region's role after the change; "" = primary, for a new region.
	Role RegionRole `json:"role,omitempty"`
}

// Replacement replaces an old node with a new one.
type Replacement struct {
	Old string `json:"old"`
	New string `json:"new"`
}

// RingSetting changes the settings of a member. nil leaves a setting as it is.
type RingSetting struct {
	Weight *int    `json:"weight,omitempty"`
	Zone   *string `json:"zone,omitempty"`
}

// RingChangeResult is the response to a ring change.
type RingChangeResult struct {
	ResponseMeta
	Ring   uint64   `json:"ring,omitempty"` // the version with which the change began; 0 = dry run
	DryRun bool     `json:"dry_run,omitempty"`
	Plan   RingPlan `json:"plan,omitzero"` // empty if a change was cancelled
}

// RingPlan is what a change would do. Bytes and objects are estimates, and count keys and stored
// objects.
type RingPlan struct {
	Ring       uint64 `json:"ring"`       // the version to be changed
	Partitions int    `json:"partitions"` // of the ring
	// replicas that move to another owner, with the default n
	Moves        int          `json:"moves"`
	MinimumMoves int          `json:"minimum_moves"`
	Bytes        int64        `json:"bytes"` // to copy over the network, for all replica counts
	Objects      int64        `json:"objects"`
	Nodes        []PlanNode   `json:"nodes"`
	Regions      []PlanRegion `json:"regions"`
	Zones        []PlanZone   `json:"zones"`
	Balance      Balance      `json:"balance"`
	// Redundancy describes whether partitions have fewer replicas during or after the change.
	Redundancy string   `json:"redundancy"`
	Risk       []string `json:"risk"` // lists what can go wrong
	// ID identifies the plan by the resulting owners and lost nodes.
	ID      string   `json:"id"`
	Refused []string `json:"refused"` // why the change is refused; empty = it is possible
	// Unknown lists members whose data size could not be estimated. The estimates exclude them.
	Unknown []string `json:"unknown"`
}

// PlanNode is a node before and after the change.
type PlanNode struct {
	Name string `json:"name"`
	ID   string `json:"id"`
	// State is stays, joins, leaves, or lost (dead and being removed).
	State            string `json:"state"`
	Region           string `json:"region"`
	Zone             string `json:"zone"` // after the change; before it if the node leaves
	Weight           int    `json:"weight"`
	PartitionsBefore int    `json:"partitions_before"` // with the default n
	PartitionsAfter  int    `json:"partitions_after"`
	ReceivesBytes    int64  `json:"receives_bytes"`
	SendsBytes       int64  `json:"sends_bytes"`
	BytesBefore      int64  `json:"bytes_before"`
	BytesAfter       int64  `json:"bytes_after"`
}

// PlanRegion is a region before and after the change. A role is "" if the region does not exist then.
type PlanRegion struct {
	Region      string     `json:"region"`
	RoleBefore  RegionRole `json:"role_before"`
	RoleAfter   RegionRole `json:"role_after"`
	NodesBefore int        `json:"nodes_before"`
	NodesAfter  int        `json:"nodes_after"`
}

// PlanZone is a zone before and after the change.
type PlanZone struct {
	Region           string `json:"region"`
	Zone             string `json:"zone"`
	NodesBefore      int    `json:"nodes_before"`
	NodesAfter       int    `json:"nodes_after"`
	PartitionsBefore int    `json:"partitions_before"`
	PartitionsAfter  int    `json:"partitions_after"`
}

// Balance is the fullest node's share of partitions, divided by its fair share; 1 = even.
type Balance struct {
	Before float64 `json:"before"`
	After  float64 `json:"after"`
}

// RingProgress is the progress of a ring change, as reported by the responding nodes.
type RingProgress struct {
	Ring  uint64 `json:"ring"`  // the current version
	Phase string `json:"phase"` // see ring.Phase
	// SinceS is the age of the current version, on the node that learned it first.
	SinceS     float64        `json:"since_s"`
	Adds       []string       `json:"adds"` // names
	Removes    []string       `json:"removes"`
	Lost       []string       `json:"lost"`              // those of Removes that are dead
	Regions    []PlanRegion   `json:"regions,omitempty"` // before and after the change; nil = there is only one, or the change is over
	BytesDone  int64          `json:"bytes_done"`
	BytesTotal int64          `json:"bytes_total"` // an estimate, at least BytesDone
	Rate       float64        `json:"bytes_per_s"`
	RemainingS *float64       `json:"remaining_s"`       // nil = unknown
	Limit      int64          `json:"limit_bytes_per_s"` // 0 = none
	WaitsFor   []string       `json:"waits_for"`         // what the change is waiting for, and on which node
	Nodes      []NodeProgress `json:"nodes"`
}

// NodeProgress is one node's part in a ring change.
type NodeProgress struct {
	Name   string `json:"name"`
	ID     string `json:"id"`
	State  string `json:"state"`  // joining, leaving, lost or member
	Health string `json:"health"` // alive or dead
	Ring   uint64 `json:"ring"`   // the version that the node knows
	// Acked is the latest joint version for which the node has fenced older requests.
	Acked  uint64 `json:"acked"`
	Synced uint64 `json:"synced"` // latest version whose transfers it has finished
	// Retired is the latest stable version for which it has finished cleanup.
	Retired uint64 `json:"retired"`
	// ReplicaGroupsLeft is how many of its ReplicaGroups the node still has to receive.
	ReplicaGroupsLeft int   `json:"replica_groups_left"`
	ReplicaGroups     int   `json:"replica_groups"`
	Received          int64 `json:"received_bytes"`
	// Expected estimates the total bytes to receive. It is at least Received.
	Expected int64   `json:"expected_bytes"`
	Rate     float64 `json:"bytes_per_s"`
	// CleanupReplicaGroups counts the replica groups that it still stores but no longer owns.
	CleanupReplicaGroups int    `json:"cleanup_replica_groups"`
	Error                string `json:"error"` // what blocks it; "" = nothing
}

// SafeToStop says whether a node can be stopped without losing a quorum.
type SafeToStop struct {
	ResponseMeta
	Node    string   `json:"node"`
	Safe    bool     `json:"safe"`
	Reasons []string `json:"reasons"` // why not, in sentences
}

// RingLimitResult says which nodes have accepted a limit on the transfer rate.
type RingLimitResult struct {
	ResponseMeta
	Limit  int64             `json:"bytes_per_s"` // 0 = none
	Nodes  []string          `json:"nodes"`       // that have it now
	Failed map[string]string `json:"failed"`      // why, by node name
}
