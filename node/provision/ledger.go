package provision

import (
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

// covers reports whether everything in a Spec has been applied.
func (l *ledger) covers(spec *Spec) bool {
	for name := range spec.buckets {
		if !l.Buckets[name].Done {
			return false
		}
	}
	for _, user := range spec.users.Users() {
		if len(l.newGrants(user)) > 0 { // every declared user has a grant
			return false
		}
	}
	return true
}

// newGrants returns the grants of a declared user that have never been applied.
func (l *ledger) newGrants(declared auth.User) []auth.Grant {
	return slices.DeleteFunc(slices.Clone(declared.Grants), func(grant auth.Grant) bool {
		return slices.Contains(l.Users[declared.Name], grant.String())
	})
}

// applyUser records a declared user, and returns the list with whatever is new about that user.
func (l *ledger) applyUser(users *auth.List, declared auth.User) (*auth.List, error) {
	_, wasApplied := l.Users[declared.Name]
	grants := l.newGrants(declared)
	for _, grant := range grants {
		l.Users[declared.Name] = append(l.Users[declared.Name], grant.String())
	}

	current, exists := users.User(declared.Name)
	switch {
	case exists:
		return users.With(current.WithGrants(slices.Concat(current.Grants, grants), current.Expires))
	case wasApplied: // and removed since
		return users, nil
	}
	return users.With(declared)
}
