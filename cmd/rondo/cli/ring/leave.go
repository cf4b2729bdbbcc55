package ring

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const leaveHelp = `Decommission the node given by --node: remove it from the ring, and wait until
it has handed off all its data. You can then stop it and delete its data
directory. If a bucket has keep_changes, first let its polling consumers catch
up: see docs/api/watch.md#removing-and-replacing-nodes.

The command names the node and asks for confirmation. Use --yes in scripts, and
in the stop hook of a container that will not be restarted.

If another ring change is in progress, the command waits for it, so several
nodes can leave in sequence. "rondo ring remove" makes the same change, but
shows the plan first and can accept data loss.

If the node is not a member of the ring, the command returns immediately. Ctrl-C
stops waiting, but the node continues to leave; use "rondo ring cancel" to
prevent that.

The exit code is 0 if the cluster no longer needs the node, 1 if the node cannot
leave or the change was cancelled, and 4 if --timeout expired.`

const leaveExamples = `  rondo leave --node http://n4:7070
  rondo leave --node http://n4:7070 --yes --timeout 10m && systemctl disable --now rondo
  rondo leave --wait=false`

// NewLeaveCommand returns the command "rondo leave".
func NewLeaveCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "leave",
		Short:   "Decommission a node: remove it from the ring and wait for the handoff",
		Long:    leaveHelp,
		Example: leaveExamples,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return errors.New("give the URL of the leaving node with --node, not as an argument")
			}
			return nil
		},
	}
	wait := cmd.Flags().Bool("wait", true, "wait until the node has handed off all its data; with --wait=false, return once the change has started")
	yes := cmd.Flags().BoolP("yes", "y", false, shell.YesHelp)
	timeout := shell.AddWaitTimeoutFlag(cmd.Flags())

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		if count := len(s.NodeList()); count != 1 {
			return shell.UsageError(fmt.Errorf("--node lists %d nodes: give only the one that should leave", count))
		}
		d := &decommission{session: s, client: c, wait: *wait, status: "the node has not responded"}
		if !*yes {
			if err := d.confirm(cmd); err != nil {
				return err
			}
		}
		return d.run(cmd.Context(), *timeout)
	})
	return cmd
}

// decommission removes one node from the ring. It derives each step from the node's current state,
// so a second "rondo leave" continues where an interrupted one stopped.
type decommission struct {
	session *shell.Session
	client  *client.Client // connected to the leaving node
	wait    bool           // --wait

	id     string // of the node; "" until it has responded
	name   string // of the node, quoted for output
	status string // progress message

	// ringVersion is the latest ring version under which the node is known to be leaving, or 0 if
	// it has not started to leave.
	ringVersion uint64
}

// confirm asks whether the node should leave.
func (d *decommission) confirm(cmd *cobra.Command) error {
	if err := d.session.RequireTerminal(cmd); err != nil {
		return err
	}
	if _, err := d.nodeStatus(cmd.Context()); err != nil {
		return err
	}
	return d.session.Confirm(cmd, "Remove "+d.name+" from the ring, and move its data to the other nodes?")
}

// nodeStatus returns the status of the leaving node. That remains the one that responded first, even if
// --node is a load balancer.
func (d *decommission) nodeStatus(ctx context.Context) (*api.Node, error) {
	c := d.client
	if d.id != "" {
		c = c.About(d.id)
	}
	self, err := admin.NodeStatus(ctx, c)
	if err != nil {
		return nil, err
	}
	d.id = self.ID
	d.name = shell.Quote(self.Name)
	return self, nil
}

// run calls takeNextAction until it is done, and shows the status meanwhile. A timeout of 0 means
// none.
func (d *decommission) run(ctx context.Context, timeout time.Duration) error {
	ctx, stop := shell.CancelOnInterrupt(ctx, timeout)
	defer stop()
	err := d.session.Watch(ctx, d.session.Stderr, func() (shell.WatchFrame, error) {
		done, err := d.takeNextAction(ctx)
		if done {
			return shell.WatchFrame{Done: true}, err
		}
		return shell.WatchFrame{Text: d.status + "\n", Line: d.status + "\n"}, err
	})

	switch {
	case errors.Is(err, shell.ErrInterrupted) && d.ringVersion > 0:
		return fmt.Errorf("%w: %s is still leaving; \"rondo ring status\" shows the progress", err, d.name)
	case errors.Is(err, shell.ErrInterrupted):
		return fmt.Errorf("%w: the node has not started to leave, unless a request was in flight; check with \"rondo ring status\"", err)
	case errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("not done within %v: %s", timeout, d.status)
		return shell.ErrorWithExitCode(shell.ExitUnavailable, err, "rondo ring status shows what the change is waiting for; run the same command to keep waiting")
	}
	return err
}

// takeNextAction checks the state of the node and takes the next action. It reports done when the
// node can be stopped or, without --wait, when the change has started.
func (d *decommission) takeNextAction(ctx context.Context) (done bool, err error) {
	self, err := d.nodeStatus(ctx)
	if err != nil {
		return false, err
	}
	cluster, err := admin.Cluster(ctx, d.client)
	if err != nil {
		return false, err
	}
	if cluster.Ring == 0 {
		return true, d.printf("%s is not a member of a ring: there is nothing to leave.\n", d.name)
	}
	ring, err := admin.Ring(ctx, d.client)
	if err != nil {
		return false, err
	}
	if ring.Ring != cluster.Ring {
		return false, nil // the ring changed between the two requests; try again
	}

	state := "none"
	for _, member := range cluster.Members {
		if member.ID == self.ID {
			state = member.State
		}
	}
	started := d.ringVersion > 0
	// Right after the change has started, the node may still report the previous ring.
	isLeaving := state == "leaving" || state == "lost" || cluster.Ring <= d.ringVersion

	switch {
	case state == "none":
		return d.checkHandoff(self, ring)
	case isLeaving && !started && !d.wait:
		return true, d.printf("%s is already leaving the ring: %s\n", d.name, health.ChangeLine(ring))
	case isLeaving:
		d.ringVersion = max(d.ringVersion, ring.Ring)
		d.status = health.ChangeText(ring)
		return false, nil
	case started:
		return false, shell.MarkPermanent(fmt.Errorf("the change was cancelled: %s is a member of ring %d", d.name, cluster.Ring))
	case ring.Changing():
		return false, d.waitForOtherChange(ring)
	}
	return d.requestRemoval(ctx, self)
}

// printf writes a result to standard output.
func (d *decommission) printf(format string, args ...any) error {
	return d.session.Print(fmt.Sprintf(format, args...))
}

// waitForOtherChange handles an unrelated ring change in progress. Without --wait, that is an
// error.
func (d *decommission) waitForOtherChange(ring *api.Ring) error {
	if !d.wait {
		err := errors.New("another change is in progress: " + health.ChangeLine(ring))
		return shell.MarkPermanent(shell.ErrorWithExitCode(shell.ExitFailure, err, "wait for it, or cancel it with rondo ring cancel"))
	}
	d.status = "another change is in progress; " + d.name + " leaves after it"
	return nil
}

// requestRemoval starts the ring change that removes the node.
func (d *decommission) requestRemoval(ctx context.Context, self *api.Node) (done bool, err error) {
	d.status = "a majority of the members has not agreed yet; rondo status shows which are down"
	started, err := admin.ChangeRing(ctx, d.client, api.RingChange{Remove: []string{self.ID}}, false)
	var problem *client.Error
	if errors.As(err, &problem) && problem.Code == api.CodeConflict {
		// Either another change started first, or this one is impossible.
		if ring, ringErr := admin.Ring(ctx, d.client); ringErr == nil && ring.Changing() {
			return false, d.waitForOtherChange(ring)
		}
		return false, shell.MarkPermanent(err)
	}
	if err != nil {
		return false, err
	}

	d.ringVersion = started.Ring
	d.status = "the change has started"
	return !d.wait, d.printf("%s is leaving the ring: about %s to hand off, with ring %d.\n", d.name, shell.Bytes(started.Plan.Bytes), started.Ring)
}

// checkHandoff checks whether a node that is no longer a member still has data that others may
// need. The node verifies this itself for each stable ring, and reports that ring's version as
// Retired.
func (d *decommission) checkHandoff(self *api.Node, ring *api.Ring) (done bool, err error) {
	verifiedForCurrentOwners := self.Retired > ring.MinVersion
	if verifiedForCurrentOwners && d.ringVersion == 0 {
		return true, d.printf("%s is not a member of the ring: there is nothing to leave.\n", d.name)
	}
	if verifiedForCurrentOwners {
		return true, d.printf("%s has left: it is not in ring %d, and has handed off all its data. You can stop it permanently, once any consumers of buckets with keep_changes have caught up.\n", d.name, ring.Ring)
	}

	d.ringVersion = ring.Ring
	d.status = d.name + " is no longer a member, and is still verifying the handoff"
	if ring.Change != nil && len(ring.Change.WaitsFor) > 0 {
		d.status += ": " + strings.Join(ring.Change.WaitsFor, "; ")
	}
	if !d.wait {
		return true, d.printf("%s.\n", d.status)
	}
	return false, nil
}
