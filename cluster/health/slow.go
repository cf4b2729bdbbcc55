package health

import (
	"slices"

	"github.com/rondodb/rondo/api"
)

// A node is slow if its 99th percentile latency is above slowThresholdMS, and also more than
// slowFactor times the median of all nodes.
const (
	slowThresholdMS = 50
	slowFactor      = 4
)

// slowNodes returns the sorted names of the members whose read, write or fsync latency is far above
// the median. recent has the latest metrics of each node, by ID.
func slowNodes(members []api.Member, recent map[string]*api.HistoryPoint) []string {
	names := slices.Concat(
		latencyOutliers(members, recent, func(m *api.HistoryPoint) float64 { return m.ReadP99MS }),
		latencyOutliers(members, recent, func(m *api.HistoryPoint) float64 { return m.WriteP99MS }),
		latencyOutliers(members, recent, func(m *api.HistoryPoint) float64 { return m.SyncMS }),
	)
	slices.Sort(names)
	return slices.Compact(names)
}

// latencyOutliers returns the members that are slow by one measure of latency.
func latencyOutliers(members []api.Member, recent map[string]*api.HistoryPoint, latencyMS func(*api.HistoryPoint) float64) []string {
	byName := map[string]float64{}
	var latencies []float64
	for _, member := range members {
		metrics := recent[member.ID]
		if member.State != "member" || metrics == nil || latencyMS(metrics) <= 0 {
			continue
		}
		byName[member.Name] = latencyMS(metrics)
		latencies = append(latencies, latencyMS(metrics))
	}
	if len(latencies) < 3 {
		// With two nodes, there is no way to tell which one is the outlier.
		return nil
	}

	slices.Sort(latencies)
	median := latencies[(len(latencies)-1)/2]
	var outliers []string
	for name, latency := range byName {
		if latency > slowThresholdMS && latency > slowFactor*median {
			outliers = append(outliers, name)
		}
	}
	return outliers
}
