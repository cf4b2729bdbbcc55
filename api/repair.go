package api

// RepairProgress is one progress line of the response to POST /v1/repair.
type RepairProgress struct {
	Peer string `json:"peer,omitempty"` // name of the node being compared with
	// Partitions is the number compared so far. A partition counts once for each other owner and
	// each replication factor.
	Partitions int     `json:"partitions"`
	Total      int     `json:"total"`     // to be compared
	Different  int     `json:"different"` // of those compared
	Sent       int64   `json:"objects_sent"`
	Received   int64   `json:"objects_received"`
	Read       int64   `json:"objects_read"`    // read from the local store
	Bytes      int64   `json:"bytes"`           // of messages, both ways
	Seconds    float64 `json:"seconds"`         // since the start
	Error      string  `json:"error,omitempty"` // a failure that did not stop the repair
	Done       bool    `json:"done,omitempty"`  // last line
	OK         bool    `json:"ok,omitempty"`    // last line: all replicas are in sync
}

// Hints is the response to GET /v1/hints: this node's pending hints for other nodes.
type Hints struct {
	ResponseMeta
	Paused bool `json:"paused"` // nothing is delivered until an operator resumes it
	// Known is false while the store is still counting hints after a restart. The counts are then
	// too low.
	Known   bool          `json:"known"`
	Targets []HintSummary `json:"targets"`
}

// HintSummary summarizes the pending hints for one target node.
type HintSummary struct {
	Target    string  `json:"target"` // node name
	ID        string  `json:"id"`     // of the node
	Count     int     `json:"count"`
	Bytes     int64   `json:"bytes"`     // on disk, approximately
	OldestS   float64 `json:"oldest_s"`  // age of the oldest hint; 0 if there is none
	Delivered uint64  `json:"delivered"` // since the start of the process
	// Rate is the number of hints delivered per second, over the last half minute.
	Rate float64 `json:"rate"`
	// Error says why delivery is blocked; "" if it is not.
	Error string `json:"error"`
	// DivergentPartitions counts partitions whose hints were dropped at the size limit.
	// Anti-entropy repairs them.
	DivergentPartitions int `json:"divergent_partitions"`
}

// Tombstones is the response to GET /v1/tombstones: the state of garbage collection on this node.
type Tombstones struct {
	ResponseMeta
	TombstonesSummary
	Collected uint64 `json:"collected"` // objects since the start of the process, except those that anti-entropy removed first
	// Refused counts late versions that were rejected because they had already been collected.
	Refused    uint64                `json:"refused"`
	Partitions []TombstonesPartition `json:"partitions"` // those that hold any

	// BlockingMember is the name of the member that BlockedBy is about, if there is one.
	BlockingMember string `json:"blocking_member,omitempty"`
}

// TombstonesSummary counts the tombstones awaiting garbage collection.
type TombstonesSummary struct {
	Waiting   int64   `json:"waiting"`    // tombstones and expired values on this node
	OldestS   float64 `json:"oldest_s"`   // age of the oldest; 0 if there is none
	BlockedBy string  `json:"blocked_by"` // the node that blocks collection, and why; "" if none

	// AtLeast means that Waiting is a lower bound, because counting stops at 64 in each replica group.
	AtLeast bool `json:"at_least,omitempty"`
}

// TombstonesPartition describes one replica group: a partition and a replication factor.
type TombstonesPartition struct {
	Partition int `json:"partition"`
	N         int `json:"n"`
	TombstonesSummary
	// WatermarkS is the age of the timestamp up to which all owners have agreed to collect; nil if
	// they never have.
	WatermarkS *float64 `json:"watermark_s"`
}

// MerkleTree is the anti-entropy state of one replica group: a partition and a replication factor.
type MerkleTree struct {
	Partition int    `json:"partition"`
	N         int    `json:"n"`
	Root      string `json:"root"` // hash of the Merkle tree, 16 hexadecimal digits
	// SyncAgeS is the time since all owners were last known to be in sync; nil if that has not
	// happened since the process started.
	SyncAgeS *float64   `json:"sync_age_s"`
	Peers    []PeerSync `json:"peers"` // the other owners
	// Synced is false while this node is recovering the group, and does not count in read quorums.
	Synced bool `json:"synced"`
}

// PeerSync says when a replica group was last in sync with one other owner.
type PeerSync struct {
	Node     string   `json:"node"`
	SyncAgeS *float64 `json:"sync_age_s"` // null = not since the process started
	Error    string   `json:"error"`      // why the last attempt failed; "" = it did not
}

// Repair summarizes anti-entropy on this node. Counters start with the process.
type Repair struct {
	// MaxSyncAgeS is the longest time since one of the node's partitions was in sync on all owners.
	// It is 0 if none has been yet, or if there are no other owners.
	MaxSyncAgeS float64 `json:"max_sync_age_s"`
	// NeverInSync counts the partitions that have not been in sync since the process started.
	NeverInSync int `json:"never_in_sync"`
	// CatchingUp counts the partitions that have yet to sync with a live owner after a restart or loss
	// of contact. Reads with r=1 prefer other replicas of them.
	CatchingUp int `json:"catching_up,omitempty"`
	// Recovering counts the partitions that are excluded from read quorums after data loss.
	Recovering      int    `json:"recovering"`
	Exchanges       uint64 `json:"exchanges"` // with one other node each, including failed ones
	Failed          uint64 `json:"failed"`    // of the exchanges
	ObjectsSent     uint64 `json:"objects_sent"`
	ObjectsReceived uint64 `json:"objects_received"`
	Bytes           uint64 `json:"bytes"` // of exchanges, both ways
	ScrubbedObjects uint64 `json:"scrubbed_objects"`
	DamagedObjects  uint64 `json:"damaged_objects"`
	CorrectedLeaves uint64 `json:"corrected_leaves"` // Merkle leaves that did not match their objects
	// ScrubAgeS is the time since the last complete scrub; nil if there has been none since the
	// process started.
	ScrubAgeS *float64 `json:"scrub_age_s"`
}

// Disk describes the disk that holds the data.
type Disk struct {
	FreeBytes    int64 `json:"free_bytes"`
	TotalBytes   int64 `json:"total_bytes"` // 0 = unknown
	ReserveBytes int64 `json:"reserve_bytes"`
	Full         bool  `json:"full"` // less than the reserve is free, so new values are refused
}
