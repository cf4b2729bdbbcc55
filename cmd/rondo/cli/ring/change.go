package ring

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// changeFlags holds the flags of all commands that start a ring change.
type changeFlags struct {
	dryRun     bool
	yes        bool
	wait       bool
	acceptLoss bool
}

// asChangeCommand gives cmd the flags and the action of a ring change, and returns it. buildChange
// converts the command's arguments; its error is reported as a usage error.
func asChangeCommand(s *shell.Session, cmd *cobra.Command, buildChange func(args []string) (api.RingChange, error)) *cobra.Command {
	var f changeFlags
	flags := cmd.Flags()
	flags.BoolVar(&f.dryRun, "dry-run", false, "show the plan without changing anything")
	flags.BoolVarP(&f.yes, "yes", "y", false, shell.YesHelp)
	flags.BoolVar(&f.wait, "wait", false, "wait up to a minute for joining nodes to appear, then until the change is complete; exit with 1 if it is cancelled")
	flags.BoolVar(&f.acceptLoss, "accept-loss", false, "proceed even if a majority of a partition's replicas are permanently dead or have lost their data; writes that only they acknowledged are lost")
	s.AddOutputFlag(flags, "table", "json")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, args []string, c *client.Client) error {
		change, err := buildChange(args)
		if err != nil {
			return shell.UsageError(err)
		}
		change.AcceptLoss = f.acceptLoss
		if change.Rebuild && !f.acceptLoss && !f.dryRun {
			return shell.UsageError(errors.New("a rebuild may lose data: preview it with --dry-run, and run it with --accept-loss"))
		}

		preferredRegion := ""
		if change.Force { // only a node of the surviving region can start a forced failover
			preferredRegion = change.Promote
		}
		run := &changeRun{
			session: s,
			client:  s.DialResponsiveNode(cmd.Context(), c, preferredRegion),
			flags:   f,
			change:  change,
		}
		return run.execute(cmd)
	})
	return cmd
}

// changeRun is one execution of a command that changes the ring.
type changeRun struct {
	session *shell.Session
	client  *client.Client
	flags   changeFlags
	change  api.RingChange

	lagWarning string // for a forced failover: how much data it may lose
}

// execute shows the plan, asks for confirmation, and starts the change, as far as the flags say.
func (r *changeRun) execute(cmd *cobra.Command) error {
	if r.change.Force {
		// Query the lag now: after the failover, the region is primary and has none.
		r.lagWarning = failoverLagWarning(cmd.Context(), r.client, r.change.Promote)
	}
	if r.flags.yes && !r.flags.dryRun {
		return r.start(cmd.Context())
	}

	plan, err := r.previewPlan(cmd.Context())
	if err != nil || r.flags.dryRun {
		return err
	}
	if err := r.session.Confirm(cmd, confirmationPrompt(r.change, plan)); err != nil {
		return err
	}
	r.change.Plan = plan.ID // the node must carry out exactly the plan that was confirmed
	return r.start(cmd.Context())
}

// previewPlan requests the plan with a dry run, and prints it. It fails if the change would be
// rejected.
func (r *changeRun) previewPlan(ctx context.Context) (*api.RingPlan, error) {
	const dryRun = true
	response, err := r.submit(ctx, dryRun)
	if err != nil {
		return nil, err
	}
	plan := &response.Plan
	rejection := strings.Join(plan.Refused, "; ")
	if rejection != "" && !r.flags.dryRun {
		return nil, shell.ErrorWithExitCode(shell.ExitFailure, errors.New("the ring was not changed: "+rejection), "")
	}

	// With -o json, a real run prints only the final response, which includes the plan.
	if r.flags.dryRun || !r.session.JSON {
		if err := r.session.PrintResult(response, planText(plan)); err != nil {
			return nil, err
		}
	}
	if rejection != "" {
		return nil, shell.SilentExitError(shell.ExitFailure)
	}
	if r.change.Force {
		r.session.Logf("%s", r.lagWarning)
	}
	return plan, nil
}

// start submits the change and, with --wait, follows it until it is complete.
func (r *changeRun) start(ctx context.Context) error {
	// Catch signals only from here on. At the confirmation prompt, Ctrl-C simply exits.
	ctx, stop := shell.CancelOnInterrupt(ctx, 0)
	defer stop()
	s := r.session

	const dryRun = false
	started, err := r.submit(ctx, dryRun)
	if errors.Is(err, shell.ErrInterrupted) {
		return fmt.Errorf("%w: \"rondo ring status\" shows whether the change has started", err)
	}
	if err != nil {
		return err
	}

	// With --yes there was no preview, so the plan and the warning are still to be shown.
	text := fmt.Sprintf("The change has started, with ring %d.\n", started.Ring)
	if r.flags.yes {
		text = planText(&started.Plan) + "\n" + text
	}
	if err := s.PrintResult(started, text); err != nil {
		return err
	}
	if r.flags.yes && r.change.Force {
		s.Logf("%s", r.lagWarning)
	}

	switch {
	case r.flags.wait:
		return awaitChange(ctx, s, r.client, started)
	case s.JSON:
	case r.change.Force || r.change.Rebuild: // these cannot be cancelled
		s.Logf("Follow it with \"rondo ring status --watch\".")
	default:
		s.Logf("Follow it with \"rondo ring status --watch\", or revert it with \"rondo ring cancel\".")
	}
	return nil
}

// submit sends the change to the cluster. With --wait, it retries while a joining node has not
// appeared yet, because that node may have been started just now. All other errors need an
// operator's attention and are not retried.
func (r *changeRun) submit(ctx context.Context, dryRun bool) (*api.RingChangeResult, error) {
	waitsForNodes := r.flags.wait && addsNodes(r.change)
	attempts := 0
	var response *api.RingChangeResult
	err := r.session.Poll(ctx, func() (done bool, err error) {
		attempts++
		response, err = admin.ChangeRing(ctx, r.client, r.change, dryRun)
		if err == nil {
			return true, nil
		}

		var problem *client.Error
		isNodeMissing := errors.As(err, &problem) && problem.Code == api.CodeNodeNotFound
		if !waitsForNodes || !isNodeMissing || attempts == maxNodeChecks {
			return false, shell.MarkPermanent(err)
		}
		if attempts == 1 {
			r.session.Logf("%s: waiting for it for up to a minute", problem.Detail)
		}
		return false, nil
	})
	return response, err
}

// failoverLagWarning says how much data a forced failover to a region may lose.
func failoverLagWarning(ctx context.Context, c *client.Client, region string) string {
	unknown := fmt.Sprintf("warning: the replication lag of region %s is unknown: writes of any age may be missing there", region)
	cluster, err := admin.Cluster(ctx, c)
	if err != nil {
		return unknown // this must not prevent a failover
	}
	for _, r := range cluster.Regions {
		if r.Name == region && r.LagS != nil {
			return fmt.Sprintf("warning: writes of the last %s may be missing in region %s: that is its replication lag", shell.Seconds(*r.LagS), region)
		}
	}
	return unknown
}

// confirmationPrompt returns the question that the operator must confirm. For a forced failover or a
// rebuild it spells out the loss, because with -o json no plan is printed before it.
func confirmationPrompt(change api.RingChange, plan *api.RingPlan) string {
	if !change.Force && !change.Rebuild {
		return "Move about " + shell.Bytes(plan.Bytes) + " and change the ring?"
	}
	var fenced []string
	for _, n := range plan.Nodes {
		if n.State == "lost" {
			fenced = append(fenced, shell.Quote(n.Name))
		}
	}
	if change.Rebuild {
		return fmt.Sprintf("Fence the old %s permanently, lose the acknowledged writes that only they hold, and rebuild the cluster?", shell.AndList(fenced))
	}
	return fmt.Sprintf("Fence %s permanently, lose the acknowledged writes that only they hold, and fail over to region %s?", shell.AndList(fenced), change.Promote)
}

// addsNodes reports whether a change needs nodes that are not members yet.
func addsNodes(change api.RingChange) bool {
	for _, region := range change.Regions {
		if region.Add {
			return true
		}
	}
	return len(change.Add)+len(change.Replace) > 0
}

// maxNodeChecks is how many times --wait checks for joining nodes: one minute, at the default poll
// interval of two seconds.
const maxNodeChecks = 30

// awaitChange shows the progress of a change until it is over. It fails if the change was
// cancelled.
func awaitChange(ctx context.Context, s *shell.Session, c *client.Client, started *api.RingChangeResult) error {
	ring, err := showProgressUntil(ctx, s, c, s.Stderr, func(ring *api.Ring) bool {
		return ring.Ring > started.Ring && !ring.Changing()
	})
	if errors.Is(err, shell.ErrInterrupted) {
		return fmt.Errorf("%w: the change continues; \"rondo ring status\" shows it", err)
	}
	if err != nil {
		return err
	}
	cluster, err := admin.Cluster(ctx, c)
	if err != nil {
		return err
	}

	completed := wasCompleted(started, ring, cluster)
	document := map[string]any{"ring": ring.Ring, "done": completed}
	if completed {
		return s.PrintResult(document, fmt.Sprintf("The change is complete: ring %d is stable.\n", ring.Ring))
	}
	cancelled := shell.ErrorWithExitCode(shell.ExitFailure, fmt.Errorf("the change was cancelled: ring %d has the old owners", ring.Ring), "")
	if s.JSON {
		return errors.Join(cancelled, s.PrintResult(document, ""))
	}
	return cancelled
}

// wasCompleted reports whether a change that is over was carried out, as opposed to cancelled.
func wasCompleted(started *api.RingChangeResult, ring *api.Ring, cluster *api.Cluster) bool {
	// The joint phase of a change raises the minimum ring version above the version that started it.
	if ring.MinVersion <= started.Ring {
		return false
	}
	// A later change could also have raised it, so compare the members with the plan as well.
	for _, planned := range started.Plan.Nodes {
		isMember := slices.ContainsFunc(cluster.Members, func(m api.Member) bool { return m.ID == planned.ID && m.State != "none" })
		shouldBeMember := planned.State == "joins" || planned.State == "stays"
		if isMember != shouldBeMember {
			return false
		}
	}
	return true
}
