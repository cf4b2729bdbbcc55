package ops

import (
	"context"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/ring"
)

// Node reports the state of the local node, and of the cluster as that node sees it. It must be safe
// for concurrent use. Only Repair may block for long.
type Node interface {
	call.Node

	// Cluster returns the response to GET /v1/cluster.
	Cluster() api.Cluster

	// Survey asks all nodes for the impairments and warnings of GET /v1/cluster/health, and waits up to timeout
	// for them. It also returns the view of the cluster to which they apply. The lists are
	// never nil.
	Survey(ctx context.Context, timeout time.Duration) (api.Cluster, []api.Impairment, []api.Warning)

	// Status returns the response to GET /v1/node.
	Status() api.Node

	// Partitions returns the state of the Merkle trees, ordered by partition.
	Partitions() []api.MerkleTree

	// AcceptLoss accepts that the data of one of Status().Losses is permanently lost, unless another
	// node has it. Errors are of type *request.Error.
	AcceptLoss(loss string) error

	// Jobs, Lineage and TxnLogs return the services behind the routes for backups.
	Lineage() Lineage
	Jobs() Jobs
	TxnLogs() TxnLogs

	// UsesTransactions reports whether a transaction has ever run in the cluster.
	UsesTransactions() bool

	// Hints returns the response to GET /v1/hints.
	Hints() api.Hints

	// PauseHints pauses or resumes hinted handoff.
	PauseHints(paused bool)

	// Tombstones returns the response to GET /v1/tombstones.
	Tombstones() api.Tombstones

	// Repair synchronizes one partition with all other owners or, if partition is negative, every
	// partition that this node owns. It blocks until it is done or ctx ends. It calls progress from
	// one goroutine, and sets Done only in the last call. It returns an error, preferably a
	// *request.Error, only if it could not start, and has not called progress in that case.
	Repair(ctx context.Context, partition int, progress func(api.RepairProgress)) error
}

// RingControl changes the ring, and reports the progress of changes. It must be safe for concurrent
// use. Its errors are of type *topology.Error, or come from the context. Callers must not modify its
// results.
type RingControl interface {
	// PlanChange returns what a change would do. If the change would be rejected, the plan has the
	// reasons, and the error is nil.
	PlanChange(ctx context.Context, change api.RingChange) (*api.RingPlan, error)

	// StartChange starts a change, and returns its plan and the ring version with which it starts.
	StartChange(ctx context.Context, change api.RingChange) (*api.RingPlan, uint64, error)

	// CancelChange cancels the change in progress, and returns the ring version that does so.
	CancelChange(ctx context.Context) (uint64, error)

	// Progress describes the change in progress, or the cleanup after the last one. It returns nil
	// if there is neither.
	Progress(ctx context.Context) *api.RingProgress

	// SafeToStop reports whether a node, given by name or ID, can be stopped now.
	SafeToStop(ctx context.Context, node string) (api.SafeToStop, error)

	// SetTransferLimit sets the rate at which each node receives data during a change; 0 means unlimited.
	SetTransferLimit(ctx context.Context, bytesPerSecond int64) (api.RingLimitResult, error)

	// ChangePart commits a new value for one metadata part of the layout. If another proposal is
	// committed instead, change is called again; it is applied at most once. Errors of change are
	// returned unwrapped.
	ChangePart(ctx context.Context, part ring.Part, change func(current []byte) (next []byte, err error)) error

	// AwaitLayoutPropagation waits until the other nodes have this node's layout, and lists the members
	// that did not respond.
	AwaitLayoutPropagation(ctx context.Context) (unreachable []string)
}

// History records the metrics and events of the cluster. It must be safe for concurrent use.
type History interface {
	// History returns one point for each second, or each minute, of the last span; a span of 0 means
	// all that is retained. node is a name or an ID, or "" for all nodes.
	History(ctx context.Context, node string, minutes bool, span time.Duration) api.History

	// Events returns up to limit of the newest events of the last span; 0 means any age.
	Events(ctx context.Context, span time.Duration, limit int) api.Events

	// RecordAction records an operator's action, such as "dropped bucket", "carts".
	RecordAction(at time.Time, user, action, target string)
}

// Config holds the dependencies of a Service. All fields but Secret are required.
type Config struct {
	Node    Node
	Ring    RingControl
	History History
	Now     func() time.Time // the cluster time
	Secret  *secret.Secret   // nil if the cluster has none

	MaxValue int64 // size limit of a value in bytes

	// Users returns the decoded users of a layout.
	Users func(layout *ring.Layout) *auth.List
}

// Service implements the operator endpoints. It is safe for concurrent use.
type Service struct {
	config  Config
	repairs *budget.Limit // manual repairs in progress
}

// New returns a service.
func New(config Config) *Service {
	return &Service{config: config, repairs: budget.NewLimit("repairs", MaxRepairs)}
}

// awaitPropagation waits until all reachable members have this node's layout, and returns the sorted
// names of the others.
func (s *Service) awaitPropagation(ctx context.Context) (unreachable []string) {
	unreachable = s.config.Ring.AwaitLayoutPropagation(ctx)
	slices.Sort(unreachable)
	return unreachable
}
