package api

import "time"

// Cluster is the response to GET /v1/cluster: the membership as the responding node sees it.
type Cluster struct {
	ResponseMeta
	Name         string   `json:"cluster"` // name of the cluster
	Ring         uint64   `json:"ring"`    // ring version; 0 if no ring has formed
	Members      []Member `json:"members"`
	Regions      []Region `json:"regions"`       // primary regions first, then by name
	HintsPending int      `json:"hints_pending"` // on the responding node
	// DivergentPartitions counts the responding node's partitions that need anti-entropy repair:
	// they have not been in sync since the process started, or hints for them were dropped.
	DivergentPartitions int `json:"divergent_partitions"`
	// Fenced means that a rebuild or a forced failover has excluded the responding node. It serves
	// neither reads nor writes, and the other fields describe the cluster before that.
	Fenced bool `json:"fenced,omitempty"`
	// MayBeFenced means that the responding node serves neither reads nor writes until other nodes have
	// told it whether it is fenced.
	MayBeFenced bool `json:"may_be_fenced,omitempty"`
	// MajorityMessage says that the ring has lost its majority and what to do, or that it is being
	// rebuilt.
	MajorityMessage string `json:"majority_message,omitempty"`
	// Conflict is nil unless the responding node has met another ring with the same cluster name.
	Conflict *RingConflict `json:"conflict,omitempty"`
	// LastBackup is when the last backup finished; nil if none was recorded.
	LastBackup *time.Time `json:"last_backup,omitempty"`
	// AutoRemoval announces what will happen to dead members. It is nil if there are none, and for
	// the first seconds after a member has died.
	AutoRemoval *AutoRemoval `json:"auto_removal,omitempty"`
}

// RingConflict describes other rings with the same cluster name. Rings are never merged.
type RingConflict struct {
	Rings []OtherRing `json:"rings"` // met within the last minute; at most 16
	// SupersededBy is the ID of the ring in whose favor the responding node serves neither reads nor
	// writes. It is "" if the node's ring stays in service.
	SupersededBy string `json:"superseded_by,omitempty"`
	Message      string `json:"message"` // describes the conflict, and says what to do
}

// OtherRing is another ring with the same cluster name.
type OtherRing struct {
	ID           string `json:"id"`             // 16 hexadecimal digits
	Node         string `json:"node"`           // name of its node that was met last
	Gossip       string `json:"gossip"`         // that node's gossip address
	OutOfService bool   `json:"out_of_service"` // that node serves neither reads nor writes
}

// AutoRemoval says when dead members will be removed automatically, or why they will not be.
type AutoRemoval struct {
	Nodes      []string `json:"nodes"`                 // names of the dead members
	RemainingS *float64 `json:"remaining_s,omitempty"` // seconds until the removal; nil if it is blocked
	BlockedBy  string   `json:"blocked_by,omitempty"`  // why they will not be removed, and what to do
	Message    string   `json:"message"`               // all of the above in one sentence
}

// RegionRole says whether a region accepts writes.
type RegionRole string

// The roles of a region.
const (
	RolePrimary RegionRole = "primary" // accepts writes, and votes on ring changes
	RoleReplica RegionRole = "replica" // serves reads, and forwards writes to a primary region
)

// RoleOf returns RoleReplica for a read replica, and RolePrimary otherwise.
func RoleOf(readReplica bool) RegionRole {
	if readReplica {
		return RoleReplica
	}
	return RolePrimary
}

// Region is a group of members that has n replicas of every key.
type Region struct {
	Name    string     `json:"name"`
	Role    RegionRole `json:"role"`
	Members int        `json:"members"`
	Alive   int        `json:"alive"` // members that the responding node sees alive
	// LagS is the replication lag in seconds: the region has all older writes of the other regions.
	// It is 0 if no other region accepts writes, and nil if it has not been measured yet.
	LagS *float64 `json:"lag_s"`
}

// LastBackup is the response to PUT /v1/cluster/backup.
type LastBackup struct {
	ResponseMeta
	Ended *time.Time `json:"ended,omitempty"` // when the backup finished; nil if there was none
	// UsesTransactions means that a transaction has run in the cluster at some time.
	UsesTransactions bool `json:"uses_transactions,omitempty"`
}

// BackupSecret is the response to POST /v1/cluster/backup/secret.
type BackupSecret struct {
	ResponseMeta
	// Secret is random text that protects the metadata of encrypted backups. It cannot decrypt keys or values.
	Secret string `json:"secret"`
}

// Member is one node of the cluster. Addresses are host:port.
type Member struct {
	Name   string `json:"name"`
	ID     string `json:"id"`
	HTTP   string `json:"http"`
	Peer   string `json:"peer"`
	Gossip string `json:"gossip"`
	Region string `json:"region"`
	Zone   string `json:"zone"`
	Weight int    `json:"weight"`
	// State is member, joining, leaving, lost (dead and being removed), or none (not in the ring).
	State      string `json:"state"`
	Health     string `json:"health"`     // MemberAlive, MemberUnreachable or MemberDead
	Partitions int    `json:"partitions"` // partitions that it replicates, with the default n
	Version    string `json:"version"`
	// Secret lists the fingerprints of the cluster secrets that the node accepts. It uses the
	// first.
	Secret []string `json:"secret,omitempty"`
	// Security has the effective values of the settings anonymous, audit, insecure and plain-http. It is
	// nil if they are unknown.
	Security map[string]string `json:"security,omitempty"`
}

// The values of Member.Health.
const (
	MemberAlive       = "alive"
	MemberUnreachable = "unreachable" // running according to gossip, but the responding node cannot connect to it, or loses large packets
	MemberDead        = "dead"        // failed or stopped according to gossip
)

// IsDown reports whether the responding node's requests to the member fail.
func (m Member) IsDown() bool { return m.Health == MemberUnreachable || m.Health == MemberDead }

// Node is the response to GET /v1/node.
type Node struct {
	ResponseMeta
	Name    string `json:"name"`
	ID      string `json:"id"`
	Cluster string `json:"cluster"`
	Ring    uint64 `json:"ring"`
	// Retired is the latest stable ring version for which the node has finished cleanup: it stores
	// no partition that it does not own and, if it has left the ring, no hints. It is 0 if there
	// has been none since the process started.
	Retired     uint64  `json:"ring_retired"`
	HTTP        string  `json:"http"`
	Peer        string  `json:"peer"`
	Gossip      string  `json:"gossip"`
	Region      string  `json:"region"`
	Zone        string  `json:"zone"`
	Weight      int     `json:"weight"`
	Version     string  `json:"version"`
	Incarnation string  `json:"incarnation"` // of the store, 16 hexadecimal digits
	Ready       bool    `json:"ready"`
	Reason      string  `json:"reason"` // why it is not ready, else ""
	UptimeS     float64 `json:"uptime_s"`
	Partitions  int     `json:"partitions"` // as in Member
	// IsolatedS is for how many seconds the node has not reached a majority of the members. Its
	// copy of the users and bucket settings may be that stale.
	IsolatedS float64 `json:"isolated_s,omitempty"`
	// Losses describes lost data or Paxos state that is waiting for recovery from other nodes, or
	// for an operator's decision.
	Losses    []string      `json:"losses"`
	Keys      int64         `json:"keys"` // with at least one value, in this node's store
	DiskBytes int64         `json:"disk_bytes"`
	Hints     []HintSummary `json:"hints"`

	Repair     Repair            `json:"repair"`
	Disk       Disk              `json:"disk"`
	Tombstones TombstonesSummary `json:"tombstones"`
	// OversizedKeys lists up to 20 keys for each index and 200 in total, as found within the last 5 seconds.
	// It omits those that the user may not read.
	OversizedKeys []OversizedKey `json:"oversized_keys,omitempty"`

	// Histories has what this node holds of the history of each bucket with keep_history.
	Histories map[string]HistorySize `json:"histories,omitempty"`

	// LargeGroups lists oversized key groups, as counted within the last hour.
	LargeGroups []LargeGroup  `json:"large_groups,omitempty"`
	Indexes     []IndexBuild  `json:"indexes,omitempty"` // indexes being built
	Settings    []ConfigValue `json:"settings,omitempty"`
	Peers       []Peer        `json:"peers,omitempty"` // the other nodes, by name
	// Merkle is set only if the request asks for it.
	Merkle []MerkleTree `json:"merkle,omitzero"`
}

// Peer is one node's view of another.
type Peer struct {
	Name   string `json:"name"`
	ID     string `json:"id"`
	Health string `json:"health"` // as in Member
	// RoundTripMS is the latency of the latest gossip probe. It is 0 unless the peer is alive and has
	// acknowledged one.
	RoundTripMS float64 `json:"round_trip_ms,omitempty"`
}

// OversizedKey is a key that exceeds the limit on its entries in an index.
type OversizedKey struct {
	Bucket string `json:"bucket"`
	Index  string `json:"index"`
	Key    Key    `json:"key"`
}

// HistorySize is the size of a bucket's history.
type HistorySize struct {
	Versions int64 `json:"versions,omitempty"` // earlier states of keys, including their absence before the first write
	Bytes    int64 `json:"bytes,omitempty"`    // before compression
}

// LargeGroup is a key group that is too large for a single partition.
type LargeGroup struct {
	Bucket string `json:"bucket"`
	Group  Key    `json:"group"` // the common prefix, without the delimiter; its fingerprint unless the user may read it
	Keys   int64  `json:"keys"`
	Bytes  int64  `json:"bytes"` // estimated
}

// IndexBuild is a node's progress in building a secondary index.
type IndexBuild struct {
	Bucket string `json:"bucket"`
	Index  string `json:"index"`
	Done   int64  `json:"done"` // keys indexed so far
	Keys   int64  `json:"keys"` // in the bucket, on this node
}

// ConfigValue is one configuration value of a node.
type ConfigValue struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Source string `json:"source"` // flag, env, file or default
}
