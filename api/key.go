package api

import (
	"time"
)

// NoContext is the context of a key that was never written. A write with it replaces nothing or, in
// a linearizable bucket, requires that the key does not exist. Responses have it in place of an empty
// context, which would make the next write unconditional.
const NoContext = "none"

// Exists takes the place of a context in a write to a linearizable bucket, in a check, or in a patch
// in a merge bucket. It requires that the key has a value, whatever its revision. No response has it.
const Exists = "exists"

// Partial takes the place of the context and of each version in a response with selected fields. No
// request accepts it, because a write of such a value would erase the other fields.
const Partial = "partial"

// Object is the response to a request for one key. GET returns Values; PUT and DELETE return
// Version.
type Object struct {
	ResponseMeta
	Bucket string `json:"bucket"` // "" in a listing
	Key    Key    `json:"key"`
	// Context is the opaque causal context. It covers Values, or the new version and those it
	// replaced.
	Context string `json:"context"`
	// Values lists the siblings, newest first. It is empty if the key was not found.
	Values []Value `json:"values,omitempty"`
	// Modified is the time of the key's last change, if that was a delete, or a write that has expired. It is zero once
	// that is garbage collected. If the key has other values, only a batch sets it.
	Modified time.Time `json:"-"`

	Version     string    `json:"version,omitempty"`      // writes: identifies the new version
	ContentType string    `json:"content_type,omitempty"` // PUT: the content type it is stored with
	Expires     time.Time `json:"expires,omitzero"`       // PUT: zero = never
	// Replayed means that an earlier request with the same Idempotency-Key had applied the write.
	Replayed bool `json:"replayed,omitempty"`
	// ResultExpired is set on a replayed write with return=value whose original result is no
	// longer stored. Values is then empty.
	ResultExpired bool `json:"result_expired,omitempty"`

	Receipt Receipt `json:"receipt"`
}

// Receipt reports which replicas a response is based on, including fallback replicas.
type Receipt struct {
	N        int  `json:"n"`        // replicas of the key that the level counts
	Required int  `json:"required"` // how many had to respond
	Acked    int  `json:"acked"`    // writes: replicas that have it
	Durable  int  `json:"durable"`  // writes: of these, synced to disk
	Replied  int  `json:"replied"`  // reads: replicas that responded
	Agreed   bool `json:"agreed"`   // reads: all of them had the same versions
	Repaired int  `json:"repaired"` // reads: replicas repaired before the response
	// Lost is set on a read if a version in the request's context no longer exists on any node.
	// After the next garbage collection, such a version looks deleted, and is no longer reported.
	Lost bool `json:"lost,omitempty"`
	// Fallbacks is how many of Acked or Replied are fallback replicas (sloppy quorum). If it is all of
	// them, no owner has confirmed the write, or taken part in the read.
	Fallbacks   int              `json:"fallbacks"`
	Ring        uint64           `json:"ring"`
	Coordinator string           `json:"coordinator"` // node name
	Region      string           `json:"region"`      // of the coordinator
	Replicas    []ReplicaReceipt `json:"replicas,omitempty"`
}

// Replica is a replica that the coordinator contacted.
type Replica struct {
	Node   string `json:"node"`
	Region string `json:"region"`
	Zone   string `json:"zone"`
	// Role is owner, fallback, or pending (an owner after the ring change).
	Role  string  `json:"role"`
	OK    bool    `json:"ok"`
	MS    float64 `json:"ms"`
	Error string  `json:"error"` // "" if OK
}

// ReplicaReceipt is one replica's result in a Receipt.
type ReplicaReceipt struct {
	Replica
	Durable bool `json:"durable"` // writes: synced to disk
}

// MaxPageKeys is the largest number of keys in a page.
const MaxPageKeys = 1000

// Page is a page of a bucket's keys. T is Key or, with values=true, Object.
type Page[T any] struct {
	ResponseMeta
	Keys   []T    `json:"keys"`
	Cursor string `json:"cursor,omitempty"` // of the next page; "" = this is the last one
	// Examined is how many keys were compared with the filter, if the listing has one.
	Examined int `json:"examined,omitempty"`
	// MissingPartitions lists, in a salvage, the partitions of this page that have no live and intact
	// replica. Some or all of their keys are missing.
	MissingPartitions []int `json:"missing_partitions,omitempty"`
	// Sectors has the sector of each key, if the listing has the parameter "sectors" or "subsectors".
	Sectors []uint16 `json:"sectors,omitempty"`
	// Subsectors then has the subsector and the digest of each key, if the listing has values.
	Subsectors SubsectorDigests `json:"subsectors,omitempty"`
	// ExpiringSectors then lists the sectors in which another clock could have given another result.
	ExpiringSectors []uint16 `json:"expiring_sectors,omitempty"`
	// Receipt is set only on pages of a key group.
	Receipt *Receipt `json:"receipt,omitempty"`
}

// Count is the response to a listing with count=true.
type Count struct {
	ResponseMeta
	Count int64 `json:"count"`
	// Examined is how many keys were compared with the filter, if the count has one.
	Examined int `json:"examined,omitempty"`
	// Cursor is set if there may be more keys. Repeat the request with it, and add the counts.
	Cursor string `json:"cursor,omitempty"`
	// Receipt is set if a Page of the same listing has one.
	Receipt *Receipt `json:"receipt,omitempty"`
}

// WatchEvent is one line of a watch stream: a changed key, or a resume position.
type WatchEvent struct {
	Key     Key     `json:"key,omitempty"`
	Context string  `json:"context,omitempty"`
	Values  []Value `json:"values,omitempty"` // none = deleted or expired
	// Reset means that changes may have been missed, so the client must read all keys again.
	Reset bool `json:"reset,omitempty"`
	// Reason is the cause of a reset.
	Reason ResetReason `json:"reason,omitempty"`
	// ResumeToken, if set, is an opaque position from which a new request can resume: through any node if
	// the bucket has Bucket.KeepChanges, and otherwise through the same node.
	ResumeToken string `json:"resume_token,omitempty"`
	// More means that the stream has not caught up at ResumeToken.
	More bool `json:"more,omitempty"`
	// Error says why the stream cannot catch up now. The token is valid, and the stream keeps trying.
	Error *Problem `json:"error,omitempty"`
}

// ResetReason says why a watch could not resume. Later versions may add reasons.
type ResetReason string

// The reasons for a reset.
const (
	ResetNoToken        ResetReason = "no_token"         // the watch has started without a token
	ResetInvalidToken   ResetReason = "invalid_token"    // it is damaged, or is for another cluster, bucket or prefix
	ResetChangesNotKept ResetReason = "changes_not_kept" // the bucket does not have Bucket.KeepChanges
	ResetBucketChanged  ResetReason = "bucket_changed"   // it was dropped, resolve has changed, or KeepChanges was off
	ResetChangesTrimmed ResetReason = "changes_trimmed"  // unread changes were too old, or took too much space
	ResetChangesLost    ResetReason = "changes_lost"     // too many nodes were removed, or have lost data
)

// BulkDeleteProgress is one progress line of a bulk delete.
type BulkDeleteProgress struct {
	Deleted int64 `json:"deleted"` // keys
	// Cursor lets another request resume the delete. It is "" when all keys are deleted.
	Cursor  string  `json:"cursor,omitempty"`
	Seconds float64 `json:"seconds"`         // since the start
	Error   string  `json:"error,omitempty"` // why it ended early
	Done    bool    `json:"done,omitempty"`  // last line
	OK      bool    `json:"ok,omitempty"`    // last line: everything is deleted
}

// Explanation is the response to GET /v1/explain: a key's placement, and its state on each replica.
type Explanation struct {
	ResponseMeta
	Bucket     string         `json:"bucket"`
	Key        Key            `json:"key"`
	Partition  int            `json:"partition"`
	Token      string         `json:"token"` // 16 hexadecimal digits
	Ring       uint64         `json:"ring"`
	N          int            `json:"n"` // owners in all regions together
	Settings   Bucket         `json:"settings"`
	Preference []string       `json:"preference"` // node names; the first N own the key
	Replicas   []ReplicaState `json:"replicas,omitzero"`
}

// ReplicaState is what one replica holds of a key.
type ReplicaState struct {
	Replica
	Found      bool         `json:"found"`
	Values     []Value      `json:"values,omitzero"`
	Tombstones int          `json:"tombstones"`
	DeletedAt  time.Time    `json:"deleted_at,omitzero"` // when the newest tombstone was written
	Clock      []ClockEntry `json:"clock"`
	Digest     string       `json:"digest"` // equal if and only if the stored objects are equal
	Hint       bool         `json:"hint"`   // a fallback replica stores this as a hint
	// Lock is set if a transaction has locked the key. Values is then from before that transaction.
	Lock *TxnLock `json:"lock,omitempty"`
}

// ClockEntry is a version that a replica has seen. If Contiguous, the replica has also seen all
// earlier versions of the same actor.
type ClockEntry struct {
	Version    string `json:"version"`
	Contiguous bool   `json:"contiguous"`
}
