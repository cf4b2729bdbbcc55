package ring

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const regionHelp = `List, add, remove and promote regions.

Changes to regions are ring changes: they show a plan and ask for confirmation,
and "rondo ring status" shows their progress.

See docs/operations/multi-region.md.`

const regionExamples = `  rondo region
  rondo region add us --role replica --dry-run
  rondo region promote us`

const regionListHelp = `List the regions with their roles, live nodes and replication lag.

If the queried node is fenced, the command reports that instead, and exits with
4.`

const regionListExamples = `  rondo region list -o json`

// NewRegionCommand returns the command "rondo region".
func NewRegionCommand(s *shell.Session) *cobra.Command {
	listRegions := s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		return showRegions(cmd.Context(), s, c)
	})

	cmd := &cobra.Command{
		Use:     "region",
		Short:   "List, add, remove or promote regions",
		Long:    regionHelp,
		Example: regionExamples,
		Args:    cobra.NoArgs,
		RunE:    listRegions,
	}
	list := &cobra.Command{
		Use:     "list",
		Short:   "List the regions with their roles and replication lag",
		Long:    regionListHelp,
		Example: regionListExamples,
		Args:    cobra.NoArgs,
		RunE:    listRegions,
	}
	s.AddOutputFlag(cmd.Flags(), "table", "json")
	s.AddOutputFlag(list.Flags(), "table", "json")
	cmd.AddCommand(list, newRegionAddCommand(s), newRegionRemoveCommand(s), newRegionSetCommand(s), newRegionPromoteCommand(s))
	return cmd
}

// showRegions prints the regions of the cluster. It fails if the queried node is fenced.
func showRegions(ctx context.Context, s *shell.Session, c *client.Client) error {
	cluster, err := admin.Cluster(ctx, c)
	if err != nil {
		return err
	}
	document := map[string]any{"regions": cluster.Regions}
	if !cluster.Fenced {
		return s.PrintResult(document, regionsText(cluster))
	}

	// Print no table: the regions that a fenced node remembers would look healthy.
	document["fenced"] = true
	if err := s.PrintResult(document, ""); err != nil {
		return err
	}
	err = fmt.Errorf("the node at %s is fenced: a rebuild or a forced failover has excluded it from the cluster", cluster.From)
	return shell.ErrorWithExitCode(shell.ExitUnavailable, err, "use a node in the surviving region with --node")
}

// regionsText lists the regions of the ring, followed by those that have nodes but are not in it
// yet.
func regionsText(cluster *api.Cluster) string {
	if len(cluster.Regions) == 0 {
		return "No ring has formed yet: rondo status shows why.\n"
	}
	outside := map[string][]api.Member{} // by region
	for _, m := range cluster.Members {
		inRing := slices.ContainsFunc(cluster.Regions, func(r api.Region) bool { return r.Name == m.Region })
		if !inRing && m.Health != "dead" {
			outside[m.Region] = append(outside[m.Region], m)
		}
	}
	text := RegionTable(cluster.Regions)
	for _, name := range slices.Sorted(maps.Keys(outside)) {
		state := "is not part of the cluster"
		if slices.ContainsFunc(outside[name], func(m api.Member) bool { return m.State == "joining" }) {
			state = "is being added"
		}
		text += fmt.Sprintf("Region %s has %s running, and %s.\n", shell.Quote(name), shell.Plural(len(outside[name]), "node"), state)
	}
	return text
}

// RegionTable returns a table of the regions, with their replication lag.
func RegionTable(regions []api.Region) string {
	table := shell.NewTable("REGION", "ROLE", "NODES UP", "LAG")
	for _, r := range regions {
		lag := "unknown"
		if r.LagS != nil {
			lag = shell.Seconds(*r.LagS)
		}
		table.AddRow(r.Name, string(r.Role), fmt.Sprintf("%d of %d", r.Alive, r.Members), lag)
	}
	return table.String()
}

const regionAddHelp = `Add a region with all its running nodes, and replicate all data to them. First
start the nodes with --region NAME and --join, and wait until "rondo region"
counts all of them.

With a second primary region, requests at the level quorum and all requests to
linearizable buckets wait for another region. A read replica adds no latency to
any request.

See docs/operations/multi-region.md.`

const regionAddExamples = `  rondo region add us --dry-run
  rondo region add us --role replica --yes --wait`

func newRegionAddCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "add NAME",
		Short:   "Add a region with all its running nodes",
		Long:    regionAddHelp,
		Example: regionAddExamples,
		Args:    cobra.ExactArgs(1),
	}
	role := cmd.Flags().String("role", string(api.RolePrimary), "`ROLE` of the region: primary, or replica for a read replica")
	return asChangeCommand(s, cmd, func(args []string) (api.RingChange, error) {
		return regionChange(args[0], api.RegionChange{Add: true, Role: api.RegionRole(*role)}), validateRegionRole(*role)
	})
}

const regionRemoveHelp = `Remove a region with all its members. Data that only this region has is first
replicated to the others.

If it is a primary region and its nodes are dead, that is impossible, and
--accept-loss gives up those writes. This requires a majority of the members of
all primary regions. Without such a majority, see "rondo region promote
--force".`

const regionRemoveExamples = `  rondo region remove eu --dry-run
  rondo region remove eu --yes --wait`

func newRegionRemoveCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "remove NAME",
		Short:   "Remove a region with all its members",
		Long:    regionRemoveHelp,
		Example: regionRemoveExamples,
		Args:    cobra.ExactArgs(1),
	}
	return asChangeCommand(s, cmd, func(args []string) (api.RingChange, error) {
		return regionChange(args[0], api.RegionChange{Remove: true}), nil
	})
}

const regionSetHelp = `Make a region a primary region or a read replica. The other regions keep their
roles, and at least one region must remain primary. No writes are lost.`

const regionSetExamples = `  rondo region set us --role primary --dry-run
  rondo region set us --role replica --yes --wait`

func newRegionSetCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "set NAME --role ROLE",
		Short:   "Change the role of a region",
		Long:    regionSetHelp,
		Example: regionSetExamples,
		Args:    cobra.ExactArgs(1),
	}
	role := cmd.Flags().String("role", "", "`ROLE` of the region: primary, or replica for a read replica")
	return asChangeCommand(s, cmd, func(args []string) (api.RingChange, error) {
		return regionChange(args[0], api.RegionChange{Role: api.RegionRole(*role)}), validateRegionRole(*role)
	})
}

const regionPromoteHelp = `Make a region the only primary region; the others become read replicas. This
planned failover requires all members to be up, and loses no data.

--force performs a forced failover without the regions that are down. It must
run on a node of the surviving region; if --node lists several nodes, the
command picks a suitable one. Members that do not respond, and regions without a
responding majority, are fenced permanently and can rejoin only with empty data
directories. Acknowledged writes that only they store are lost; a warning shows
how old those writes may be. Other surviving regions keep their roles.

A forced failover cannot be cancelled. Never use it for a drill on a production
cluster.

See docs/operations/failover.md.`

const regionPromoteExamples = `  rondo region promote us --wait
  rondo region promote us --force --dry-run --node us1
  rondo region promote us --force --node us1`

func newRegionPromoteCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "promote NAME",
		Short:   "Fail over to a region",
		Long:    regionPromoteHelp,
		Example: regionPromoteExamples,
		Args:    cobra.ExactArgs(1),
	}
	force := cmd.Flags().Bool("force", false, "fail over without the regions that are down: writes that only they store are lost, and their nodes are fenced permanently")
	return asChangeCommand(s, cmd, func(args []string) (api.RingChange, error) {
		return api.RingChange{Promote: args[0], Force: *force}, nil
	})
}

// regionChange returns a ring change that affects one region.
func regionChange(name string, change api.RegionChange) api.RingChange {
	return api.RingChange{Regions: map[string]api.RegionChange{name: change}}
}

func validateRegionRole(role string) error {
	if role != string(api.RolePrimary) && role != string(api.RoleReplica) {
		return fmt.Errorf("--role %q: use primary or replica", role)
	}
	return nil
}
