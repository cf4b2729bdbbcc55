package api

import (
	"time"
)

// Object is the answer about one key. GET returns Values; PUT and DELETE return Version.
type Object struct {
	Source
	Bucket string `json:"bucket"` // "" in a listing
	Key    Key    `json:"key"`
	// opaque token that covers Values, or the new version and what it replaced
	Context string `json:"context"`
	// newest first; several = concurrent versions, none = not found
	Values []Value `json:"values,omitempty"`

	Version     string    `json:"version,omitempty"`      // writes: names the new version
	ContentType string    `json:"content_type,omitempty"` // PUT: the content type it is stored with
	Expires     time.Time `json:"expires,omitzero"`       // PUT: zero = never
	// writes: an earlier request of the same name has made the change, see Idempotency-Key
	Repeated bool `json:"repeated,omitempty"`
	// repeated writes with return=value: the original result is no longer known, so Values is empty
	ValueForgotten bool `json:"value_forgotten,omitempty"`

	Receipt Receipt `json:"receipt"`
}

// Receipt says what an answer is based on. It counts the owners of the key, and stand-ins for them.
type Receipt struct {
	N        int  `json:"n"`        // replicas of the key that the level counts
	Required int  `json:"required"` // how many had to answer
	Acked    int  `json:"acked"`    // writes: replicas that have it
	Durable  int  `json:"durable"`  // writes: of these, synced to disk
	Replied  int  `json:"replied"`  // reads: replicas that answered
	Agreed   bool `json:"agreed"`   // reads: all replicas that answered held the same
	Repaired int  `json:"repaired"` // reads: replicas brought up to date before the answer
	// reads: a version that the context names is not on any node any more
	Lost bool `json:"lost,omitempty"`
	// of Acked or Replied: nodes that do not own the key
	Standins    int              `json:"standins"`
	Ring        uint64           `json:"ring"`
	Coordinator string           `json:"coordinator"` // node name
	Region      string           `json:"region"`      // of the coordinator
	Replicas    []ReplicaReceipt `json:"replicas,omitempty"`
}

// Replica is one replica that was asked.
type Replica struct {
	Node   string `json:"node"`
	Region string `json:"region"`
	Zone   string `json:"zone"`
	// owner, standin, or incoming (an owner after the ring change)
	Role  string  `json:"role"`
	OK    bool    `json:"ok"`
	MS    float64 `json:"ms"`
	Error string  `json:"error"` // "" if OK
}

// ReplicaReceipt is one replica's part in an answer.
type ReplicaReceipt struct {
	Replica
	Durable bool `json:"durable"` // writes: synced to disk
}

// MaxPage is the largest number of keys in a page.
const MaxPage = 1000

// Page is a page of a bucket's keys. T is Key or, with values=true, Object.
type Page[T any] struct {
	Source
	Keys   []T    `json:"keys"`
	Cursor string `json:"cursor,omitempty"` // of the next page; "" = this is the last one
	// what a page of a group is based on; nil for other pages
	Receipt *Receipt `json:"receipt,omitempty"`
}

// Watched is one line of the answer to GET of a watched bucket: a key that has changed, or a mark.
type Watched struct {
	Key     Key     `json:"key,omitempty"`
	Context string  `json:"context,omitempty"`
	Values  []Value `json:"values,omitempty"` // none = deleted or expired
	// changes may be missing: read all keys
	Reset bool `json:"reset,omitempty"`
	// where another request to the same node can go on; "" = not here
	Mark string `json:"mark,omitempty"`
}

// Emptied is one line of the answer to DELETE of a bucket's keys: the progress so far.
type Emptied struct {
	Deleted int64 `json:"deleted"` // keys
	// where another request can go on; "" = everything is deleted
	Cursor  string  `json:"cursor,omitempty"`
	Seconds float64 `json:"seconds"`         // since the start
	Error   string  `json:"error,omitempty"` // why it ended early
	Done    bool    `json:"done,omitempty"`  // last line
	OK      bool    `json:"ok,omitempty"`    // last line: everything is deleted
}

// Explanation says where a key lives, and what each replica holds of it.
type Explanation struct {
	Source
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
	Clock      []ClockEntry `json:"clock"`
	Digest     string       `json:"digest"` // equal if and only if the stored objects are equal
	Hint       bool         `json:"hint"`   // a stand-in keeps this for an owner
}

// ClockEntry is a version that a replica has seen. If Contiguous, the replica has also seen all
// earlier versions of the same actor.
type ClockEntry struct {
	Version    string `json:"version"`
	Contiguous bool   `json:"contiguous"`
}
