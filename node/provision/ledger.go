package provision

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/ring"
)

// ledger records what has been provisioned. It is stored as JSON in the part ring.Provisioned, and no
// entry is ever removed.
type ledger struct {
	Buckets map[string]bucketRecord `json:"buckets"` // by name
	Users   map[string][]string     `json:"users"`   // by name: the grants that were applied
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
	l := &ledger{Buckets: map[string]bucketRecord{}, Users: map[string][]string{}}
	encoded := layout.Part(ring.Provisioned)
	if len(encoded) == 0 {
		return l, nil
	}
	if err := json.Unmarshal(encoded, l); err != nil {
		return nil, fmt.Errorf("decode the record of provisioned buckets and users: %w", err)
	}
	return l, nil
}

// newGrants returns the grants of a declared user that have never been applied.
func (l *ledger) newGrants(declared auth.User) []auth.Grant {
	return slices.DeleteFunc(slices.Clone(declared.Grants), func(grant auth.Grant) bool {
		return slices.Contains(l.Users[declared.Name], grant.String())
	})
}

// applyUser records a declared user, and returns the list with whatever is new about that user. If it
// fails, it records nothing.
func (l *ledger) applyUser(users *auth.List, declared auth.User) (*auth.List, error) {
	_, wasApplied := l.Users[declared.Name]
	grants := l.newGrants(declared)
	current, exists := users.User(declared.Name)
	var err error
	switch {
	case exists:
		users, err = users.With(current.WithGrants(slices.Concat(current.Grants, grants), current.Expires))
	case !wasApplied: // otherwise it was removed since
		users, err = users.With(declared)
	}
	if err != nil {
		return nil, err
	}

	for _, grant := range grants {
		l.Users[declared.Name] = append(l.Users[declared.Name], grant.String())
	}
	return users, nil
}

// ledgerUpdate modifies a ledger, and returns the users that go with it.
type ledgerUpdate func(*ledger, *auth.List) *auth.List

// changedParts returns the parts of a layout after the update, or errNothingToDo if the ledger stays
// the same.
func (update ledgerUpdate) changedParts(layout *ring.Layout) (map[ring.Part][]byte, error) {
	applied, err := readLedger(layout)
	if err != nil {
		return nil, err
	}
	users, err := auth.Decode(layout.Part(ring.Users))
	if err != nil {
		return nil, err
	}
	users = update(applied, users)

	encoded, err := json.Marshal(applied)
	if err != nil {
		return nil, err
	}
	if bytes.Equal(encoded, layout.Part(ring.Provisioned)) {
		return nil, errNothingToDo
	}
	return map[ring.Part][]byte{ring.Provisioned: encoded, ring.Users: users.Encode()}, nil
}
