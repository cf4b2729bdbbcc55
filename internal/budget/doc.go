// Package budget admits a node's work, with a fair share for each user. A Limit counts operations, and
// refuses the excess. A Stage counts bytes of memory, and lets the excess wait.
//
// Work reserves its peak before it allocates, and keeps that Grant until the bytes are free. While it holds
// memory of one stage, it waits only for a later one of Stages, or for the same one through a sibling of its
// grant. That order rules out deadlocks. docs/design/memory.md has the reasons.
package budget

// Stages holds the memory of one node, in the order in which work may wait for it.
type Stages struct {
	Bulk        *Stage // pages of exports, and long records of imports
	Client      *Stage // requests and responses of clients
	Coordinator *Stage // forwarded writes, and the stored objects that writes and repairs copy
	Finish      *Stage // what other requests wait for: the writes of repairs, and the ends of transactions
	Replica     *Stage // requests of other nodes, and values on their way to the store
	Store       *Stage // large objects that the store loads or writes
}

// All returns the stages, for metrics.
func (s *Stages) All() []Metered {
	return []Metered{s.Bulk, s.Client, s.Coordinator, s.Finish, s.Replica, s.Store}
}
