package httpapi

import (
	"context"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/ring"
)

// fakeRing is an ops.RingControl that commits changes immediately, without other nodes. Setting one
// of its function fields overrides that operation.
type fakeRing struct {
	f        *replica
	fresh    []string // nodes that could join
	progress *api.RingProgress

	change func(context.Context, api.RingChange) (*api.RingPlan, uint64, error)
	plan   func(context.Context, api.RingChange) (*api.RingPlan, error)
	cancel func(context.Context) (uint64, error)
	safe   func(context.Context, string) (api.SafeToStop, error)
	limit  func(context.Context, int64) (api.RingLimitResult, error)
}

func (r *fakeRing) names() []string {
	out := slices.Clone(r.fresh)
	for _, m := range r.f.layout.Load().Members() {
		out = append(out, m.Name)
	}
	return out
}

func (r *fakeRing) PlanChange(ctx context.Context, c api.RingChange) (*api.RingPlan, error) {
	if r.plan != nil {
		return r.plan(ctx, c)
	}
	if len(c.Add)+len(c.Remove)+len(c.Replace)+len(c.Set)+len(c.Regions) == 0 && c.Promote == "" && !c.Rebuild {
		return nil, &topology.Error{Code: topology.Invalid, Detail: "an empty change"}
	}
	named := slices.Concat(c.Add, c.Remove)
	for _, one := range c.Replace {
		named = append(named, one.Old, one.New)
	}
	for name, to := range c.Set {
		named = append(named, name)
		if to.Weight == nil && to.Zone == nil || to.Zone != nil && len(*to.Zone) > ring.MaxName ||
			to.Weight != nil && (*to.Weight < 1 || *to.Weight > ring.MaxWeight) {
			return nil, &topology.Error{Code: topology.Invalid, Detail: "not to be set for " + name}
		}
	}
	for _, name := range named {
		if name == "" {
			return nil, &topology.Error{Code: topology.Invalid, Detail: "a node without a name"}
		}
		if !slices.Contains(r.names(), name) {
			return nil, &topology.Error{
				Code: topology.NotFound, Detail: fmt.Sprintf("there is no node %q", name),
			}
		}
	}
	layout := r.f.layout.Load()
	p := &api.RingPlan{
		Regions: []api.PlanRegion{},
		Ring:    layout.Version(), Partitions: layout.Partitions(), Bytes: 1 << 30,
		Balance: api.Balance{Before: 1, After: 1}, Redundancy: "Every partition keeps its copies.",
		Risk: []string{"none"}, Refused: []string{}, Unknown: []string{},
	}
	for _, m := range r.f.layout.Load().Members() {
		p.Nodes = append(p.Nodes, api.PlanNode{
			Name: m.Name, ID: string(m.ID), State: "stays", Weight: 1, PartitionsBefore: 16,
			PartitionsAfter: 12,
		})
	}
	p.Zones = []api.PlanZone{
		{NodesBefore: 3, NodesAfter: 3, PartitionsBefore: 48, PartitionsAfter: 48},
	}
	if len(r.f.layout.Load().Members())+len(c.Add)-len(c.Remove) < 3 {
		p.Refused = []string{"fewer than 3 members would stay, and there are buckets with n=3"}
	}
	return p, nil
}

func (r *fakeRing) StartChange(ctx context.Context, c api.RingChange) (*api.RingPlan, uint64, error) {
	if r.change != nil {
		return r.change(ctx, c)
	}
	plan, err := r.PlanChange(ctx, c)
	if err == nil && len(plan.Refused) > 0 {
		err = &topology.Error{
			Code: topology.Conflict, Detail: "the ring is not changed",
			Plan: plan,
		}
	}
	if err != nil {
		return nil, 0, err
	}
	return plan, r.f.layout.Load().Version() + 1, nil
}

func (r *fakeRing) CancelChange(ctx context.Context) (uint64, error) {
	if r.cancel != nil {
		return r.cancel(ctx)
	}
	return 0, &topology.Error{Code: topology.Conflict, Detail: "no change of the ring is under way"}
}

func (r *fakeRing) Progress(context.Context) *api.RingProgress { return r.progress }
func (r *fakeRing) Local() *api.RingProgress                   { return r.progress }

func (r *fakeRing) SafeToStop(ctx context.Context, node string) (api.SafeToStop, error) {
	if r.safe != nil {
		return r.safe(ctx, node)
	}
	if !slices.Contains(r.names(), node) {
		return api.SafeToStop{},
			&topology.Error{Code: topology.NotFound, Detail: "there is no node " + node}
	}
	if node == "n3" {
		return api.SafeToStop{
			Node: node, Reasons: []string{"n1 keeps 3 hints for n2", "n2 is not alive"},
		}, nil
	}
	return api.SafeToStop{Node: node, Safe: true, Reasons: []string{}}, nil
}

func (r *fakeRing) SetTransferLimit(ctx context.Context, limit int64) (api.RingLimitResult, error) {
	if r.limit != nil {
		return r.limit(ctx, limit)
	}
	return api.RingLimitResult{
		Limit: limit, Nodes: []string{"n1", "n2"},
		Failed: map[string]string{"n3": "it is not alive"},
	}, nil
}

func (r *fakeRing) ChangePart(_ context.Context, number ring.Part, change func([]byte) ([]byte, error)) error {
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	part, err := change(r.f.layout.Load().Part(number))
	if err != nil {
		return err
	}
	layout, err := r.f.layout.Load().WithPart(number, part)
	if err == nil {
		r.f.layout.Store(layout)
	}
	return err
}

func (r *fakeRing) AwaitLayoutPropagation(context.Context) []string {
	return []string{"n3"}
}
