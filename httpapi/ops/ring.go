package ops

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// minTransferRate is the lowest transfer limit in bytes per second. With less, a ring change would
// practically never finish.
const minTransferRate = 1024

// RingInput is the input of Service.Ring.
type RingInput struct {
	replicas int // the replication factor for which owners are listed
}

func (in *RingInput) parseQuery(params *call.Query) {
	in.replicas = params.Int("n", 1, ring.MaxReplicas, request.DefaultBucket.N)
}

// Ring returns the owners of every partition, and the progress of the current ring change.
func (s *Service) Ring(ctx context.Context, in RingInput) (api.Ring, error) {
	if err := s.requireRing(); err != nil {
		return api.Ring{}, err
	}
	return s.ringStatus(ctx, in.replicas), nil
}

// ringStatus describes the ring for a replication factor. The node must have a ring.
func (s *Service) ringStatus(ctx context.Context, replicas int) api.Ring {
	progress := s.config.Ring.Progress(ctx)
	layout := s.config.Node.Layout() // read last, so that it is at least as new as the progress

	partitions := make([]api.Partition, layout.Partitions())
	for id := range partitions {
		owners := layout.Owners(id, replicas)
		partitions[id] = api.Partition{ID: id, Owners: memberNames(layout, owners)}
		if pending := layout.OwnersAfterChange(id, replicas); !slices.Equal(pending, owners) {
			partitions[id].Pending = memberNames(layout, pending)
		}
	}

	return api.Ring{
		Ring:       layout.Version(),
		Hash:       fmt.Sprintf("%016x", layout.Hash()),
		N:          len(layout.Owners(0, replicas)),
		Phase:      layout.Phase().String(),
		MinVersion: layout.MinVersion(),
		Change:     progress,
		Partitions: partitions,
	}
}

func memberNames(layout *ring.Layout, ids []ring.NodeID) []string {
	var names []string
	for _, id := range ids {
		member, _ := layout.Member(id)
		names = append(names, member.Name)
	}
	return names
}

// ChangeRing starts a ring change and responds with 202. For a dry run, it only responds with the
// plan.
func (s *Service) ChangeRing(c *call.Call) error {
	if err := s.requireRing(); err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	change, err := readRingChange(c)
	if err != nil {
		return err
	}

	if change.DryRun {
		c.LogDetails.DryRun = true
		plan, err := s.config.Ring.PlanChange(ctx, change)
		if err != nil {
			return err
		}
		return c.Response.SendJSON(http.StatusOK, api.RingChangeResult{DryRun: true, Plan: *plan})
	}

	plan, version, err := s.config.Ring.StartChange(ctx, change)
	if err != nil {
		return err
	}
	c.LogDetails.RingEffect = health.PlanLine(plan)
	return c.Response.SendJSON(http.StatusAccepted, api.RingChangeResult{Ring: version, Plan: *plan})
}

func readRingChange(c *call.Call) (api.RingChange, error) {
	const usage = `a ring change is a JSON object such as {"add":["n4"],"remove":["n2"],"replace":[{"old":"n3","new":"n5"}],"set":{"n1":{"weight":2,"zone":"b"}}}`
	var change api.RingChange
	if err := c.ReadJSON(&change, usage); err != nil {
		return change, err
	}
	for _, replacement := range change.Replace {
		if replacement.Old == "" || replacement.New == "" {
			return change, problem.Invalid("replace: name both the old and the new node")
		}
	}
	return change, nil
}

// CancelRingChange cancels the ring change in progress, and responds with 202.
func (s *Service) CancelRingChange(c *call.Call) error {
	if err := s.requireRing(); err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	version, err := s.config.Ring.CancelChange(ctx)
	if err != nil {
		return err
	}
	return c.Response.SendJSON(http.StatusAccepted, api.RingChangeResult{Ring: version})
}

// LimitTransferInput is the input of Service.LimitTransfer.
type LimitTransferInput struct {
	bytesPerSecond int64 // 0 means unlimited
}

func (in *LimitTransferInput) readRequest(c *call.Call) error {
	const usage = `use {"bytes_per_s":N}, N at least 1024, or 0 for no limit`
	rate, err := call.ReadSingleJSONField[int64](c, "bytes_per_s", usage)
	if err != nil {
		return err
	}
	if rate != 0 && rate < minTransferRate {
		return problem.Invalid(usage)
	}
	in.bytesPerSecond = rate
	return nil
}

// LimitTransfer limits the rate at which each node receives data during a ring change.
func (s *Service) LimitTransfer(ctx context.Context, in LimitTransferInput) (api.RingLimitResult, error) {
	return s.config.Ring.SetTransferLimit(ctx, in.bytesPerSecond)
}

// SafeToStopInput is the input of Service.SafeToStop.
type SafeToStopInput struct {
	node string // name or ID
}

func (in *SafeToStopInput) parseQuery(params *call.Query) {
	in.node = params.String("node")
}

// SafeToStop succeeds if a node can be stopped now. Otherwise it returns a conflict with the reasons.
func (s *Service) SafeToStop(ctx context.Context, in SafeToStopInput) (api.SafeToStop, error) {
	if in.node == "" {
		return api.SafeToStop{}, problem.Invalid("node= is missing: give the name or ID of the node to stop")
	}
	safety, err := s.config.Ring.SafeToStop(ctx, in.node)
	if err != nil {
		return api.SafeToStop{}, err
	}
	if !safety.Safe {
		return api.SafeToStop{}, &api.Problem{
			Code:    api.CodeConflict,
			Reasons: safety.Reasons,
			Detail:  safety.Node + " cannot be stopped now: " + strings.Join(safety.Reasons, "; "),
		}
	}
	return safety, nil
}
