package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/cmd/rondo/cli/ring"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const statusHelp = `Print a one-line health summary, including how many more node failures the
cluster tolerates, and list the nodes as the queried node sees them. The summary
covers the owners of every partition, assuming the default of three replicas
with quorum reads and writes. Further lines report warnings, which do not
affect the exit code, a ring change in progress and the nodes that it waits
for, nodes that are much slower than the others, and read-only mode.

A second table shows the repair status of the queried node, or of every node
with --all. NOT YET IN SYNC counts the partitions that have not been in sync
since it started, and RECOVERING those that do not count in read quorums.

While there are requests, a third table shows for each node and region how far
it has lagged behind writes in the last ten seconds, and which share of the
reads through it were stale at r=one, or would have been. See "rondo advise".

Exit codes:

    0  healthy
    1  degraded: a node is down, catching up or impaired, but every key
       has its quorums; or a part of the status is missing
    2  some keys have no quorum, or no ring has formed
    4  no node responds

See docs/operations/monitoring.md and docs/operations/repair.md.`

const statusExamples = `  rondo status
  rondo status --watch
  rondo status --node http://n1:7070,http://n2:7070
  rondo status --all
  rondo status --partitions | grep 'not yet'
  rondo status -o json | jq .status`

// Exit codes of "rondo status". They follow the convention of monitoring plugins.
const (
	exitDegraded = 1 // every key still has its quorums
	exitCritical = 2 // some keys have no quorum, or no ring has formed
)

func newStatusCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "Show cluster health, nodes and pending repairs",
		Long:    statusHelp,
		Example: statusExamples,
		Args:    cobra.NoArgs,
	}
	s.AddAllFlag(cmd)
	perPartition := cmd.Flags().Bool("partitions", false, "show when each partition was last in sync with each other replica")
	watch := cmd.Flags().Bool("watch", false, "keep updating the output until Ctrl-C")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		c = c.Prefer(0) // all requests should reflect the same node's view of the cluster
		if *watch {
			return watchStatus(cmd.Context(), s, c, *perPartition)
		}
		status, err := fetchStatus(cmd.Context(), s, c, *perPartition)
		if err != nil {
			return err
		}
		if err := s.PrintResult(status, status.text()); err != nil {
			return err
		}
		if status.missing != nil && status.Status == health.Healthy {
			return shell.ErrorWithExitCode(exitDegraded, fmt.Errorf("the status is incomplete: %w", status.missing), "")
		}
		return status.exitError()
	})
	return cmd
}

// watchStatus displays the status until it is interrupted. The exit code reflects the last status.
func watchStatus(ctx context.Context, s *shell.Session, c *client.Client, perPartition bool) error {
	ctx, stop := shell.CancelOnInterrupt(ctx, 0)
	defer stop()

	var latest *clusterStatus // the last one that was fetched successfully
	err := s.Watch(ctx, s.Stdout, func() (shell.WatchFrame, error) {
		status, err := fetchStatus(ctx, s, c, perPartition)
		if err != nil {
			return shell.WatchFrame{}, err
		}
		latest = status

		view := shell.WatchFrame{Document: status, Line: status.summaryText(status.Warnings)}
		if s.ShowsText(s.Stdout) {
			view.Text = status.text()
			if recent, err := admin.Events(ctx, c, 24*time.Hour, 5); err == nil {
				view.Text += status.activityText(recent.Events)
			}
		}
		return view, nil
	})
	if errors.Is(err, shell.ErrInterrupted) && latest != nil {
		return latest.exitError()
	}
	return err
}

// clusterStatus is everything that "rondo status" shows. The exported fields are its JSON output.
type clusterStatus struct {
	api.ClusterHealth
	Phase    string                          `json:"phase,omitempty"`  // phase of the ring
	Change   *api.RingProgress               `json:"change,omitempty"` // ring change in progress
	Cluster  *api.Cluster                    `json:"cluster"`
	Nodes    []shell.NodeResponse[*api.Node] `json:"nodes"`
	ReadOnly string                          `json:"read_only,omitempty"` // reason for read-only mode

	Consistency []consistency `json:"consistency,omitempty"` // lag and staleness, by node and region

	perPartition   bool         // --partitions: Nodes include their Merkle trees
	partitionCount int          // number of partitions in the ring
	history        *api.History // metrics of the last few seconds; never nil
	missing        error        // why parts are missing; nil if none are
}

// fetchStatus queries the cluster. Its members, health and ring are required. If another request fails, the
// status lacks that part, and records why.
func fetchStatus(ctx context.Context, s *shell.Session, c *client.Client, perPartition bool) (*clusterStatus, error) {
	cluster, err := admin.Cluster(ctx, c)
	if err != nil {
		return nil, err
	}
	reported, err := admin.Health(ctx, c)
	if err != nil {
		return nil, err
	}
	currentRing := &api.Ring{}
	if cluster.Ring > 0 {
		currentRing, err = admin.Ring(ctx, c)
		if err != nil {
			return nil, err
		}
	}
	history, historyErr := admin.MetricsHistory(ctx, c, 10*time.Second)
	if historyErr != nil {
		history = &api.History{}
	}

	status := &clusterStatus{
		ClusterHealth:  *reported,
		Phase:          currentRing.Phase,
		Change:         currentRing.Change,
		Cluster:        cluster,
		Consistency:    summarizeConsistency(cluster, history),
		perPartition:   perPartition,
		partitionCount: len(currentRing.Partitions),
		history:        history,
	}
	readOnly, readOnlyErr := admin.ReadOnlyStatus(ctx, c)
	if readOnlyErr == nil {
		status.ReadOnly = readOnly.Reason
	}
	status.missing = errors.Join(historyErr, readOnlyErr)

	query := admin.NodeStatus
	if perPartition {
		query = admin.NodeStatusWithPartitions
	}
	nodes, err := s.TargetNodes(ctx, s.All)
	if err != nil {
		nodes = []shell.Node{{Name: cluster.From, Err: err}}
	}
	status.Nodes, _ = shell.QueryNodes(ctx, s, nodes, query) // each result carries its own error
	if text := shell.NodeErrorsText(status.Nodes); text != "" {
		status.missing = errors.Join(status.missing, errors.New(strings.TrimSpace(text)))
	}
	return status, nil
}

// exitError returns nil for a healthy cluster, and otherwise a silent error with the exit code.
func (status *clusterStatus) exitError() error {
	switch status.Status {
	case health.Healthy:
		return nil
	case health.Degraded:
		return shell.SilentExitError(exitDegraded)
	}
	return shell.SilentExitError(exitCritical)
}

// summaryText returns the health summary, followed by a line each for the warnings, a ring change,
// read-only mode and slow nodes.
func (status *clusterStatus) summaryText(warnings []api.Warning) string {
	text := status.Message + "\n"
	for _, warning := range warnings {
		if warning.Code == api.WarningReadOnly && status.ReadOnly != "" {
			continue // it has its own line
		}
		text += "Warning: " + warning.Message + "\n"
	}
	if status.RingMessage != "" {
		text += status.RingMessage + "\n"
	}
	if status.ReadOnly != "" {
		text += readOnlyText(status.ReadOnly)
	}
	for _, name := range status.Slow {
		text += shell.Quote(name) + " is slower than the other nodes.\n"
	}
	return text
}

// activityText returns the current client traffic and the given recent events.
func (status *clusterStatus) activityText(events []api.Event) string {
	text := ""
	if points := status.history.Points; len(points) > 0 {
		latest := points[len(points)-1]
		text = fmt.Sprintf("\n%.0f reads/s, %.0f writes/s, %.0f errors/s", latest.Reads, latest.Writes, latest.Failed)
		if p99 := max(latest.ReadP99MS, latest.WriteP99MS); p99 > 0 {
			text += "; p99 latency " + shell.Duration(time.Duration(p99*float64(time.Millisecond)))
		}
		text += ".\n"
	}
	if len(events) > 0 {
		text += "\n" + eventsText(events)
	}
	return text
}

// text returns the complete text output: the summary and the tables.
func (status *clusterStatus) text() string {
	if status.perPartition {
		return status.summaryText(status.Warnings) + "\n" + partitionsText(status.Nodes) + shell.NodeErrorsText(status.Nodes)
	}

	cluster := status.Cluster
	// secretMismatchText describes a rotation in more detail than its warning.
	text := status.summaryText(slices.DeleteFunc(slices.Clone(status.Warnings), health.IsSecretRotation))
	if cluster.HintsPending > 0 || cluster.DivergentPartitions > 0 {
		text += fmt.Sprintf("Pending repairs on %s: %s to deliver, %s to compare. For all nodes: rondo hints --all\n", cluster.From, shell.Plural(cluster.HintsPending, "hint"), shell.Plural(cluster.DivergentPartitions, "partition"))
	}
	if cluster.LastBackup != nil {
		text += "The last backup is " + approximateAge(time.Since(*cluster.LastBackup)) + " old.\n"
	}
	text += secretMismatchText(cluster.Members)

	text += fmt.Sprintf("\nCluster %s, ring %d, %s, as seen by %s\n\n", shell.Quote(cluster.Name), cluster.Ring, shell.Plural(status.partitionCount, "partition"), cluster.From)
	if len(cluster.Regions) > 1 {
		text += ring.RegionTable(cluster.Regions) + "\n"
	}
	return text + status.membersText() + "\n" + repairStatusText(status.Nodes) + consistencyText(status.Consistency)
}

// membersText returns a table of the nodes. It has a region column if the nodes are in different
// regions, even if some of those regions have not been added to the ring yet.
func (status *clusterStatus) membersText() string {
	const regionColumn = 3
	members := status.Cluster.Members
	showRegions := slices.ContainsFunc(members, func(m api.Member) bool { return m.Region != members[0].Region })
	visible := func(cells ...any) []any {
		if showRegions {
			return cells
		}
		return slices.Delete(cells, regionColumn, regionColumn+1)
	}

	table := shell.NewTable(visible("NODE", "STATE", "HEALTH", "REGION", "ZONE", "WEIGHT", "PARTITIONS", "HTTP", "VERSION")...)
	for _, m := range members {
		partitions := fmt.Sprint(m.Partitions)
		if status.partitionCount > 0 {
			partitions += fmt.Sprintf(" (%d%%)", 100*m.Partitions/status.partitionCount)
		}
		table.AddRow(visible(m.Name, m.State, m.Health, m.Region, m.Zone, m.Weight, partitions, m.HTTP, m.Version)...)
	}
	return table.String()
}

// approximateAge formats an age in whole minutes, hours or days.
func approximateAge(age time.Duration) string {
	switch {
	case age < time.Hour:
		return shell.Plural(int(max(age, 0).Minutes()), "minute")
	case age < 72*time.Hour:
		return shell.Plural(int(age.Hours()), "hour")
	}
	return shell.Plural(int(age.Hours()/24), "day")
}
