package ops

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// ClusterStatus returns the members and regions of the cluster, as this node sees them.
func (s *Service) ClusterStatus(context.Context, NoInput) (api.Cluster, error) {
	cluster := s.config.Node.Cluster()
	cluster.LastBackup = LastBackupTime(s.config.Node.Layout())
	return cluster, nil
}

// How long the health summary waits for other nodes. Together, these are the default timeout of a request.
const (
	surveyTimeout       = time.Second
	secondSurveyTimeout = 4 * time.Second
)

// HealthSummary returns the health summary with which "rondo status" begins.
func (s *Service) HealthSummary(ctx context.Context, _ NoInput) (api.ClusterHealth, error) {
	node := s.config.Node
	var (
		ringStatus api.Ring
		lastSecond api.History
		queries    sync.WaitGroup // each may wait a second for a node that has just failed
	)
	if node.Layout() != nil {
		queries.Go(func() { ringStatus = s.ringStatus(ctx, request.DefaultBucket.N) })
		queries.Go(func() { lastSecond = s.config.History.History(ctx, "", false, time.Second) })
	}
	cluster, impairments, warnings := node.Survey(ctx, surveyTimeout)
	queries.Wait()
	summary := health.Evaluate(&cluster, &ringStatus, impairments, lastSecond.Nodes)

	// One silent member must not delay the report. But a quorum is only lost if a client's request would
	// give up on its members too.
	isSilent := func(impairment api.Impairment) bool { return impairment.Cause == api.CauseUnresponsive }
	if summary.UnavailableShare > 0 && slices.ContainsFunc(impairments, isSilent) {
		cluster, impairments, warnings = node.Survey(ctx, secondSurveyTimeout)
		summary = health.Evaluate(&cluster, &ringStatus, impairments, lastSecond.Nodes)
	}
	summary.Warnings = warnings
	if summary.Status == health.Unformed {
		if ready, reason := node.Ready(); !ready {
			summary.Message = "Not ready: " + reason
		}
	}
	if node.NeedsUpgrade() { // the ring by which it has judged the quorums is outdated
		_, reason := node.Ready()
		summary.Status = health.Unavailable
		summary.Message = "Unavailable: " + reason
	}
	return summary, nil
}

// ReadOnlyStatus reports whether the cluster is read-only, and why.
func (s *Service) ReadOnlyStatus(context.Context, NoInput) (api.ReadOnly, error) {
	return api.ReadOnly{Reason: ring.ReadOnlyReason(s.config.Node.Layout())}, nil
}

// SetReadOnlyInput is the input of Service.SetReadOnly.
type SetReadOnlyInput struct {
	reason string // "" enables writes
}

func (in *SetReadOnlyInput) readRequest(c *call.Call) (err error) {
	const usage = `give the reason for disabling writes, as in {"reason":"maintenance until 10:00"}; to enable them again, use DELETE`
	in.reason, err = call.ReadSingleJSONField[string](c, "reason", usage)
	return err
}

// SetReadOnly disables or enables client writes in the whole cluster. It returns once all reachable
// members have the change.
func (s *Service) SetReadOnly(ctx context.Context, in SetReadOnlyInput) (api.ReadOnly, error) {
	err := s.config.Ring.ChangePart(ctx, ring.ReadOnly, func([]byte) ([]byte, error) {
		return []byte(in.reason), nil
	})
	if err != nil {
		return api.ReadOnly{}, err
	}
	return api.ReadOnly{Reason: in.reason, Unreachable: s.awaitPropagation(ctx)}, nil
}

// ClearReadOnly enables client writes again.
func (s *Service) ClearReadOnly(ctx context.Context, _ NoInput) (api.ReadOnly, error) {
	return s.SetReadOnly(ctx, SetReadOnlyInput{})
}
