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
	// UnavailableForReads lists live members that do not count in the read quorum of some partition.
	UnavailableForReads []string `json:"unavailable_for_reads,omitempty"`
	FullDisks           []string `json:"full_disks,omitempty"` // live members that reject new values
	Slow                []string `json:"slow,omitempty"`       // live members much slower than the others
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
	WarningDiskError        = "disk_error"        // a node's disk fails reads
	WarningPeerPortBlocked  = "peer_port_blocked" // a node is alive in gossip, but accepts no connections
	WarningProvisioning     = "provisioning"      // a node has skipped a declared bucket or user
	WarningReadOnly         = "read_only"         // an operator has made the cluster read-only
	WarningRingConflict     = "ring_conflict"     // see Cluster.Conflict
	WarningSecurityMismatch = "security_mismatch" // nodes have different security settings
	WarningUDPBlocked       = "udp_blocked"       // gossip works only over TCP
	WarningUnknownSetting   = "unknown_setting"   // a node ignores a RONDO_* variable
	WarningVersionMismatch  = "version_mismatch"  // nodes run different versions
	WarningWritesPaused     = "writes_paused"     // a consistent backup has paused writes
)
