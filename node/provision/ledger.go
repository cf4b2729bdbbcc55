package provision

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/ring"
)

// ledger records what has been provisioned. It is stored as JSON in the part ring.Provisioned, and no
// entry is ever removed.
type ledger struct {
	Buckets map[string]bucketRecord `json:"buckets"` // by name
	Users   map[string][]string     `json:"users"`   // by name: the grants that were applied

	layout *ring.Layout // from which it was read
	edits  editRecord
}

// editRecord is the part ring.FileEdits. It is separate because earlier releases rewrite ring.Provisioned without
// the fields that they do not know.
type editRecord struct {
	versions
	Users   map[string]userRecord `json:"users,omitempty"`   // by name
	Buckets map[string][]byte     `json:"buckets,omitempty"` // by name: the settings of the entry that was applied last
}

// bucketRecord is the state of one bucket. Creating a bucket takes several agreements, so it cannot be
// atomic with a change of the ledger. The record is therefore written before, and completed afterward.
type bucketRecord struct {
	// Generation is the only generation that may be given settings. If a node fails before it sets
	// Done, and the bucket is then dropped, the next attempt does not create it again.
	Generation uint64 `json:"generation,omitempty"`
	Done       bool   `json:"done,omitempty"`
}

func readLedger(layout *ring.Layout) (*ledger, error) {
	l := &ledger{Buckets: map[string]bucketRecord{}, Users: map[string][]string{}, layout: layout}
	l.edits = editRecord{Users: map[string]userRecord{}, Buckets: map[string][]byte{}}
	l.edits.ByDigest = map[string]version{}
	for part, record := range l.records() {
		if encoded := layout.Part(part); len(encoded) > 0 {
			if err := json.Unmarshal(encoded, record); err != nil {
				return nil, fmt.Errorf("decode the record of provisioned buckets and users: %w", err)
			}
		}
	}
	return l, nil
}

// records returns what each part of the layout stores.
func (l *ledger) records() map[ring.Part]any {
	return map[ring.Part]any{ring.Provisioned: l, ring.FileEdits: &l.edits}
}

// encode returns the parts of the layout that store the ledger and the users.
func (l *ledger) encode(users *auth.List) (parts map[ring.Part][]byte, err error) {
	parts = map[ring.Part][]byte{ring.Users: users.Encode()}
	for part, record := range l.records() {
		if parts[part], err = json.Marshal(record); err != nil {
			return nil, err
		}
	}
	return parts, nil
}

// ledgerUpdate modifies a ledger, and returns the users that go with it.
type ledgerUpdate func(*ledger, *auth.List) (*auth.List, error)

// parts returns the parts of a layout that the update changes.
func (update ledgerUpdate) parts(layout *ring.Layout) (map[ring.Part][]byte, error) {
	applied, err := readLedger(layout)
	if err != nil {
		return nil, err
	}
	users, err := auth.Decode(layout.Part(ring.Users))
	if err != nil {
		return nil, err
	}
	before, err := applied.encode(users)
	if err != nil {
		return nil, err
	}
	users, err = update(applied, users)
	if err != nil {
		return nil, err
	}
	after, err := applied.encode(users)
	maps.DeleteFunc(after, func(part ring.Part, encoded []byte) bool { return bytes.Equal(encoded, before[part]) })
	return after, err
}

// changedParts is like parts, but returns errNothingToDo if there are none.
func (update ledgerUpdate) changedParts(layout *ring.Layout) (map[ring.Part][]byte, error) {
	parts, err := update.parts(layout)
	if err == nil && len(parts) == 0 {
		return nil, errNothingToDo
	}
	return parts, err
}
