package ops

import (
	"context"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/redact"
)

// NodeInput is the input of Service.NodeStatus.
type NodeInput struct {
	withMerkleTrees bool // off by default, because there are many partitions
	user            *auth.User
}

func (in *NodeInput) readRequest(c *call.Call) error {
	in.user = c.User
	return nil
}

func (in *NodeInput) parseQuery(params *call.Query) {
	in.withMerkleTrees = params.Bool("merkle")
}

// NodeStatus returns the status of this node.
func (s *Service) NodeStatus(_ context.Context, in NodeInput) (api.Node, error) {
	status := s.config.Node.Status()
	status.OversizedKeys = slices.DeleteFunc(status.OversizedKeys, func(key api.OversizedKey) bool {
		return !in.user.IsAllowed(auth.Read, key.Bucket, string(key.Key))
	})
	status.LargeGroups = slices.Clone(status.LargeGroups)
	for i, group := range status.LargeGroups {
		if !in.user.IsAllowed(auth.Read, group.Bucket, string(group.Group)) {
			status.LargeGroups[i].Group = api.Key(redact.Key(group.Group))
		}
	}
	if in.withMerkleTrees {
		status.Merkle = s.config.Node.Partitions()
	}
	return status, nil
}

// AcceptLossInput is the input of Service.AcceptLoss.
type AcceptLossInput struct {
	loss string // one of api.Node.Losses
}

func (in *AcceptLossInput) readRequest(c *call.Call) (err error) {
	const usage = `use {"accept_loss":"ID"} with one of the losses that GET /v1/node lists`
	in.loss, err = call.ReadSingleJSONField[string](c, "accept_loss", usage)
	return err
}

// AcceptLoss accepts a data loss as permanent, and returns the status of this node.
func (s *Service) AcceptLoss(_ context.Context, in AcceptLossInput) (api.Node, error) {
	if err := s.config.Node.AcceptLoss(in.loss); err != nil {
		return api.Node{}, err
	}
	return s.config.Node.Status(), nil
}

// HintStatus returns the hints that this node stores for other nodes.
func (s *Service) HintStatus(context.Context, NoInput) (api.Hints, error) {
	return s.config.Node.Hints(), nil
}

// PauseHintsInput is the input of Service.PauseHints.
type PauseHintsInput struct {
	paused bool
}

func (in *PauseHintsInput) readRequest(c *call.Call) (err error) {
	const usage = `use {"paused":true} to pause hinted handoff, or {"paused":false} to resume it`
	in.paused, err = call.ReadSingleJSONField[bool](c, "paused", usage)
	return err
}

// PauseHints pauses or resumes hinted handoff on this node, and returns its hints.
func (s *Service) PauseHints(_ context.Context, in PauseHintsInput) (api.Hints, error) {
	s.config.Node.PauseHints(in.paused)
	return s.config.Node.Hints(), nil
}

// TombstoneGCStatus returns the state of garbage collection on this node.
func (s *Service) TombstoneGCStatus(context.Context, NoInput) (api.Tombstones, error) {
	return s.config.Node.Tombstones(), nil
}
