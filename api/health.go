package api

// ClusterHealth is the response to GET /v1/cluster/health: the health summary of the cluster. It applies
// to buckets with the default n and quorums.
type ClusterHealth struct {
	Status  string `json:"status"` // healthy, degraded, unavailable or unformed
	Message string `json:"message"`
	// RingMessage describes the ring change in progress, or its cleanup; "" if there is none.
	RingMessage string `json:"ring_message,omitempty"`
	// ConflictMessage describes Cluster.Conflict; "" if there is none.
	ConflictMessage string `json:"conflict_message,omitempty"`
	// BackupMessage is Cluster.BackupMessage.
	BackupMessage string `json:"backup_message,omitempty"`
	// RemovalMessage is the message of Cluster.AutoRemoval; "" if there is none.
	RemovalMessage string   `json:"removal_message,omitempty"`
	Up             int      `json:"up"`      // number of live members
	Members        int      `json:"members"` // number of members
	Down           []string `json:"down"`    // names of the other members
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
