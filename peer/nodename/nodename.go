// Package nodename translates node IDs into names, for logs, errors and metrics.
//
// Protocols identify a node by its ID, because a replacement may reuse a name. Operators know only the
// names. Gossip fills one [Directory] per node, and the other components read it.
package nodename

import (
	"maps"
	"regexp"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/ring"
)

const (
	maxEntries    = 8192 // at this size, a Directory forgets the nodes that are not current
	shortIDDigits = 8
)

var idPattern = regexp.MustCompile(`\b[0-9a-f]{32}\b`)

// Directory holds the names of nodes, including those that have left. The zero value is empty, and a
// nil Directory can be read. It is safe for concurrent use. Readers take no lock, so they may hold any.
type Directory struct {
	mu      sync.Mutex                            // serializes changes
	entries atomic.Pointer[map[ring.NodeID]entry] // copied on write
}

type entry struct {
	name    string
	current bool
}

func (d *Directory) load() map[ring.NodeID]entry {
	if d == nil {
		return nil
	}
	if entries := d.entries.Load(); entries != nil {
		return *entries
	}
	return nil
}

// Set records the name of a node, and whether the node is current: alive, or in the ring.
func (d *Directory) Set(id ring.NodeID, name string, current bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	updated := entry{name: name, current: current}
	if name == "" || d.load()[id] == updated {
		return
	}

	entries := map[ring.NodeID]entry{}
	maps.Copy(entries, d.load())
	if _, known := entries[id]; !known && len(entries) >= maxEntries {
		maps.DeleteFunc(entries, func(_ ring.NodeID, e entry) bool { return !e.current })
	}
	entries[id] = updated
	d.entries.Store(&entries)
}

// Name returns the name of a node, or its ID if the name is unknown.
func (d *Directory) Name(id ring.NodeID) string {
	if e, known := d.load()[id]; known {
		return e.name
	}
	return string(id)
}

// UniqueName is like Name, but adds the start of the ID if several nodes have the name, as in
// n2#5be0c1d7. If only one of them is current, that one keeps the plain name.
func (d *Directory) UniqueName(id ring.NodeID) string {
	entries := d.load()
	node, known := entries[id]
	if !known {
		return string(id)
	}
	for otherID, other := range entries {
		isNamesake := otherID != id && other.name == node.name
		if isNamesake && (other.current || !node.current) {
			return node.name + "#" + string(id[:min(len(id), shortIDDigits)])
		}
	}
	return node.name
}

// ReplaceIDs replaces the ID of each known node in text with its UniqueName.
func (d *Directory) ReplaceIDs(text string) string {
	return idPattern.ReplaceAllStringFunc(text, func(id string) string { return d.UniqueName(ring.NodeID(id)) })
}
