package cli

import (
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// consistency is the replication lag and the staleness of one node or region, over the last ten
// seconds.
type consistency struct {
	Node   string `json:"node,omitempty"` // "" for a whole region
	Region string `json:"region"`

	// LagMS is that of api.NodeHistory. For a region, it is that of its slowest node.
	LagMS *float64 `json:"lag_ms,omitempty"`

	// StaleShare and Samples are those of api.HistoryPoint. StaleShare is nil without samples.
	StaleShare *float64 `json:"stale_share,omitempty"`
	Samples    int64    `json:"samples"`

	reads      float64 // per second, on the nodes that have samples
	staleReads float64
}

// include adds the figures of one node.
func (c *consistency) include(node api.NodeHistory) {
	if node.LagMS > 0 && (c.LagMS == nil || node.LagMS > *c.LagMS) {
		c.LagMS = &node.LagMS
	}
	if node.Now == nil || node.Now.Samples == 0 {
		return
	}
	// A node samples quorum reads and weak reads at different rates, so its weight is its traffic.
	reads := max(node.Now.Reads, 0.001)
	c.Samples += node.Now.Samples
	c.reads += reads
	c.staleReads += reads * node.Now.StaleShare
	c.StaleShare = new(c.staleReads / c.reads)
}

// summarizeConsistency returns a row for each node that has figures, followed by one for each of their
// regions if the cluster has several.
func summarizeConsistency(cluster *api.Cluster, history *api.History) []consistency {
	var nodes, regions []consistency
	for _, member := range cluster.Members {
		i := slices.IndexFunc(history.Nodes, func(node api.NodeHistory) bool { return node.ID == member.ID })
		if i < 0 {
			continue
		}
		row := consistency{Node: member.Name, Region: member.Region}
		row.include(history.Nodes[i])
		if row.LagMS == nil && row.Samples == 0 {
			continue
		}
		nodes = append(nodes, row)

		region := slices.IndexFunc(regions, func(row consistency) bool { return row.Region == member.Region })
		if region < 0 {
			region = len(regions)
			regions = append(regions, consistency{Region: member.Region})
		}
		regions[region].include(history.Nodes[i])
	}
	if len(cluster.Regions) < 2 {
		return nodes
	}
	return append(nodes, regions...)
}

// consistencyText returns a table of the rows, or "" if there are none.
func consistencyText(rows []consistency) string {
	if len(rows) == 0 {
		return ""
	}
	table := shell.NewTable("LAST 10 SECONDS", "REPLICATION LAG", "STALE AT R=ONE")
	for _, row := range rows {
		name := row.Node
		if name == "" {
			name = "region " + row.Region
		}
		stale := ""
		if row.StaleShare != nil {
			stale = "about " + shell.Percent(*row.StaleShare) + " of " + shell.Plural(row.Samples, "sample")
		}
		table.AddRow(name, millisecondsText(row.LagMS), stale)
	}
	return "\n" + table.String()
}
