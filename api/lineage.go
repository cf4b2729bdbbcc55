package api

import "slices"

// Lineage is the response to GET and POST /v1/cluster/lineage. It distinguishes a cluster from its clones
// and from a former primary region, which all have the same ID.
//
// A cluster issues a sequence of marks, and puts them on its backups and its backup locations. Two
// clusters with a common past share the marks from before they diverged, and none of the later ones.
type Lineage struct {
	ResponseMeta
	Cluster string `json:"cluster"`         // the cluster's unique ID, not its name
	Epoch   uint64 `json:"epoch,omitempty"` // grows with each forced failover

	// Marks has the last mark of each process that has recently issued one, oldest first.
	Marks []LineageMark `json:"marks,omitempty"`
	// Forgotten is the highest number that was dropped from Marks to limit its length.
	Forgotten int64 `json:"forgotten,omitempty"`
	// CopiedAfter is the number of the last mark before the nodes were started from copies of their data
	// directories. It is 0 if they never were.
	CopiedAfter int64 `json:"copied_after,omitempty"`

	// Processes has the last known process of each node, and Running those that have responded just now.
	Processes []string `json:"processes,omitempty"`
	Running   []string `json:"running,omitempty"`
}

// LineageMark is a point in the history of a cluster. The zero value precedes all others.
type LineageMark struct {
	Process string `json:"process"` // random ID of the node process that issued it
	Number  int64  `json:"number"`  // counts the marks of the cluster, from 1
}

// Newest returns the last mark, or the zero value if there is none.
func (l *Lineage) Newest() LineageMark {
	if len(l.Marks) == 0 {
		return LineageMark{}
	}
	return l.Marks[len(l.Marks)-1]
}

// Includes reports whether a mark is known to be in the past of this cluster.
func (l *Lineage) Includes(mark LineageMark) bool {
	return mark.Number == 0 || slices.ContainsFunc(l.Marks, func(last LineageMark) bool {
		return last.Process == mark.Process && last.Number >= mark.Number
	})
}
