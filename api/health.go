package api

// ClusterHealth is the response to GET /v1/cluster/health: the health summary of the cluster. It applies
// to buckets with the default n and quorums.
type ClusterHealth struct {
	Status  string `json:"status"` // healthy, degraded, unavailable or unformed
	Message string `json:"message"`
	// RingMessage describes the ring change in progress, or its cleanup; "" if there is none.
	RingMessage string `json:"ring_message,omitempty"`
	// Warnings lists the problems that need attention. They do not affect Status. It is never nil.
	Warnings []Warning `json:"warnings"`
	Up       int       `json:"up"`      // number of live members
	Members  int       `json:"members"` // number of members
	Down     []string  `json:"down"`    // names of the other members
	// Impairments says which members cannot do all of their work, and why. It is never nil.
	Impairments []Impairment `json:"impairments"`
	Slow        []string     `json:"slow,omitempty"` // live members much slower than the others
	// CatchingUp lists live members that were away, and may still lack writes from that time.
	CatchingUp []string `json:"catching_up,omitempty"`
	// ToleratedFailures is how many more members, whichever they are, can fail before a quorum is
	// lost. It is -1 if one is lost already.
	ToleratedFailures int     `json:"tolerated_failures"`
	UnavailableShare  float64 `json:"unavailable_share"` // share of the partitions whose quorum fails now
	// NextFailureShare is what UnavailableShare would be after the worst possible next failure,
	// that of NextFailureNode.
	NextFailureShare float64 `json:"next_failure_share"`
	NextFailureNode  string  `json:"next_failure_node,omitempty"`
}

// Impairment is a reason why a node does not count for some requests. It is listed until its cause is gone.
type Impairment struct {
	Node    string   `json:"node"` // its name
	NodeID  string   `json:"node_id"`
	Cause   string   `json:"cause"`   // one of the Cause constants; later releases may add more
	Affects []string `json:"affects"` // some of the Affects constants
	Message string   `json:"message"` // what is wrong, and what to do
	// Partitions lists the affected partitions in ascending order, for each replica count. nil means all.
	Partitions map[int][]int `json:"partitions,omitempty"`
	// SeenBy names the nodes that observe the impairment, and whose requests it affects. nil means that it
	// affects the requests of all nodes.
	SeenBy []string `json:"seen_by,omitempty"`
}

// What an impairment can affect.
const (
	AffectsReads        = "reads"         // the node does not count in read quorums
	AffectsWrites       = "writes"        // it does not count in write quorums
	AffectsLinearizable = "linearizable"  // it does not count for linearizable keys and transactions
	AffectsChanges      = "changes"       // it does not vote on changes of the ring, buckets and users
	AffectsClients      = "clients"       // it is not ready, so clients should use other nodes
	AffectsSomeRequests = "some_requests" // it stays ready and counts in quorums, but refuses what the message says
)

// The causes of impairments.
const (
	CauseAbstaining       = "abstaining"         // the node may have forgotten votes
	CauseClock            = "clock"              // its clock is far from that of the majority
	CauseClocksDisagree   = "clocks_disagree"    // it cannot tell which clock is right
	CauseCompactionBehind = "compaction_behind"  // it receives far more writes than it can compact
	CauseDiskFailed       = "disk_failed"        // its disk returns errors
	CauseDiskFull         = "disk_full"          // its free space is below the reserve
	CauseDiskStalled      = "disk_stalled"       // its disk does not respond
	CauseIncompatible     = "incompatible"       // it has no protocol version in common with some other nodes
	CauseIsolated         = "isolated"           // it reaches too few members of its region
	CauseLinkUnchecked    = "link_unchecked"     // a peer has not checked the MTU of the link to it yet, or not in time for safe-to-stop
	CauseNotMember        = "not_member"         // it is joining, or outside the ring
	CauseOutdated         = "outdated"           // it fails to fetch or save the current ring, settings and users
	CauseOutOfService     = "out_of_service"     // it refuses requests for another reason, such as being fenced
	CauseLargePacketsLost = "large_packets_lost" // only small packets reach it, or leave it
	CauseProvisioning     = "provisioning"       // it is creating the declared buckets and users
	CauseRecovering       = "recovering"         // it may have lost data, and has not synced since
	CauseStarting         = "starting"           // it has no ring yet, or is looking for the other members
	CauseStopping         = "stopping"           // it is shutting down
	CauseUnreachable      = "unreachable"        // other nodes cannot connect to it
	CauseUnresponsive     = "unresponsive"       // it did not report its state in time
	CauseUsersUnconfirmed = "users_unconfirmed"  // no majority has confirmed its users since it started
)

// Warning is a problem that needs an operator's attention. It is listed until its cause is gone.
type Warning struct {
	Code    string   `json:"code"`    // one of the constants below; later releases may add more
	Nodes   []string `json:"nodes"`   // names of the nodes to look at; empty for the whole cluster
	Message string   `json:"message"` // what is wrong, and what to do
}

// The codes of warnings.
const (
	WarningAutoRemoval      = "auto_removal"      // see Cluster.AutoRemoval
	WarningBackup           = "backup"            // backups are failing, suspended, damaged or lost
	WarningBackupLocation   = "backup_location"   // a node cannot read the location, or misses a backup there
	WarningClocksDisagree   = "clocks_disagree"   // no majority of the members agrees on the time, or it was set back
	WarningFormerMember     = "former_member"     // a replaced or fenced node is running
	WarningGCBlocked        = "gc_blocked"        // garbage collection has been blocked for 15 minutes
	WarningHintsStalled     = "hints_stalled"     // hints for a live node have not been delivered for a minute
	WarningHistorySize      = "history_size"      // the histories of buckets threaten to fill a volume
	WarningJournalDeleted   = "journal_deleted"   // a file of a node's database was deleted within the last hour
	WarningOversizedKeys    = "oversized_keys"    // see Node.OversizedKeys
	WarningProvisioning     = "provisioning"      // a node has skipped a declared bucket or user
	WarningReadOnly         = "read_only"         // an operator has made the cluster read-only
	WarningRingConflict     = "ring_conflict"     // see Cluster.Conflict; or members disagree about the settings, users or ring
	WarningSecurityMismatch = "security_mismatch" // nodes have different security settings
	WarningUDPBlocked       = "udp_blocked"       // gossip works only over TCP
	WarningUnknownSetting   = "unknown_setting"   // a node ignores a RONDO_* variable
	WarningVersionMismatch  = "version_mismatch"  // nodes run different versions
	WarningWriteBacklog     = "write_backlog"     // compaction is so far behind that writes are refused
	WarningWritesPaused     = "writes_paused"     // only nodes of 8e6c0a85 report it
)
