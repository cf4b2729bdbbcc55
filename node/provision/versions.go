package provision

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/ring"
)

// maxReplaced limits versions.Replaced.
const maxReplaced = 256

// versions records which files each node has, so that an edit can be told from an outdated copy without
// trusting a clock.
type versions struct {
	Nodes    map[ring.NodeID]string `json:"nodes,omitempty"`    // the digest of each node's version
	ByDigest map[string]version     `json:"versions,omitempty"` // those that a node has
	Replaced []string               `json:"replaced,omitempty"` // the digests of those that a node has replaced, oldest first
}

// version is what the files of one node say.
type version struct {
	Grants    map[string][]string `json:"grants,omitempty"`    // by user
	Passwords map[string]string   `json:"passwords,omitempty"` // by user; see ledger.passwordDigest
	Buckets   map[string]string   `json:"buckets,omitempty"`   // by bucket: the digest of its settings
}

// digest returns a short hash of the printed values. Maps are printed in the order of their keys.
func digest(values ...any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", values))
	return hex.EncodeToString(sum[:8])
}

func (v version) digest() string { return digest(v.Grants, v.Passwords, v.Buckets) }

// edit compares the files of this node with those that it had before, and with those of the other members.
type edit struct {
	previous    version
	hasPrevious bool // false at the node's first start with files
	current     version
	others      []version // of the other members that have recorded one
	isComplete  bool      // all of them have
}

// newEdit returns an edit whose current version is empty.
func (v *versions) newEdit(layout *ring.Layout, self ring.NodeID) *edit {
	e := &edit{isComplete: true}
	e.current = version{Grants: map[string][]string{}, Passwords: map[string]string{}, Buckets: map[string]string{}}
	e.previous, e.hasPrevious = v.ByDigest[v.Nodes[self]]
	for _, member := range layout.AllMembers() {
		other, recorded := v.ByDigest[v.Nodes[member.ID]]
		switch {
		case member.ID == self:
		case recorded:
			e.others = append(e.others, other)
		default:
			e.isComplete = false
		}
	}
	return e
}

// isRollback reports whether the node has a version that some node has replaced. That is either an outdated copy
// or a deliberate rollback. Only the other members' files can tell which.
func (v *versions) isRollback(e *edit) bool { return slices.Contains(v.Replaced, e.current.digest()) }

// keepUser copies a user's entry from the previous version to the current one.
func (e *edit) keepUser(name string) {
	keepEntry(e.current.Grants, e.previous.Grants, name)
	keepEntry(e.current.Passwords, e.previous.Passwords, name)
}

func keepEntry[K comparable, V any](current, previous map[K]V, name K) {
	delete(current, name)
	if value, exists := previous[name]; exists {
		current[name] = value
	}
}

// countOthers counts the other members whose files meet a condition.
func (e *edit) countOthers(condition func(version) bool) int {
	count := 0
	for _, other := range e.others {
		if condition(other) {
			count++
		}
	}
	return count
}

// votes counts the members whose files have the same value as this node's, which is one of them, and those with
// another. value returns "" for files that say nothing.
func (e *edit) votes(value func(version) string) (same, different int) {
	own := value(e.current)
	same = 1 + e.countOthers(func(v version) bool { return value(v) == own })
	different = e.countOthers(func(v version) bool { return value(v) != own && value(v) != "" })
	return same, different
}

// continuesFrom reports whether this node's previous files had the value that was applied last.
func (e *edit) continuesFrom(latest string, value func(version) string) bool {
	return e.hasPrevious && value(e.previous) == latest
}

// removes reports whether a user or a grant that files have created must go. has says whether a version lists it.
func (e *edit) removes(has func(version) bool, isRollback bool) bool {
	listers := e.countOthers(has)
	switch {
	case has(e.current):
		return false
	case has(e.previous):
		return !isRollback || 2*listers <= len(e.others)
	}
	return listers == 0 && e.isComplete
}

// restores reports whether a grant that files have removed comes back.
func (e *edit) restores(user, grant string, isRollback bool) bool {
	if !e.hasPrevious || slices.Contains(e.previous.Grants[user], grant) {
		return false
	}
	lacksGrant := func(v version) bool { return v.Passwords[user] != "" && !slices.Contains(v.Grants[user], grant) }
	return !isRollback || e.countOthers(lacksGrant) == 0
}

// record makes the current version of an edit that of the node, and forgets the nodes that have left.
func (v *versions) record(layout *ring.Layout, self ring.NodeID, e *edit) {
	previous := v.Nodes[self]
	current := e.current.digest()
	if e.hasPrevious && previous != current && !slices.Contains(v.Replaced, previous) {
		v.Replaced = appendBounded(v.Replaced, previous, maxReplaced)
	}

	nodes := map[ring.NodeID]string{}
	for _, member := range layout.AllMembers() {
		keepEntry(nodes, v.Nodes, member.ID)
	}
	nodes[self] = current
	v.Nodes = nodes
	v.ByDigest[current] = e.current
	inUse := slices.Collect(maps.Values(nodes))
	maps.DeleteFunc(v.ByDigest, func(digest string, _ version) bool { return !slices.Contains(inUse, digest) })
}

// appendBounded appends an item, and drops the oldest ones beyond the limit.
func appendBounded(list []string, item string, limit int) []string {
	list = append(list, item)
	return list[max(0, len(list)-limit):]
}
