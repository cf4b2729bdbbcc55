package topology

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// ChangeSettings has the members agree on new bucket settings, and applies them on this node. change
// returns the new settings for a layout. It is called again only if another proposal is known to have
// won the revision, so a change is applied at most once. An error from change is returned as it is;
// other errors are of type *Error.
func (m *Manager) ChangeSettings(ctx context.Context, change func(current *ring.Layout) (settings []byte, err error)) error {
	return m.reviseSettings(ctx, func(current *ring.Layout) (*ring.Layout, error) {
		settings, err := change(current)
		if err != nil {
			return nil, err
		}
		next, err := current.WithBucketSettings(settings)
		if err != nil {
			return nil, newError(Conflict, "the bucket settings are too large").withCause(err)
		}
		return next, nil
	})
}

// IsNewest reports whether a majority of a layout's voters responds, and none of them has a later revision.
func (m *Manager) IsNewest(ctx context.Context, layout *ring.Layout) bool {
	var voters []ring.NodeID
	for _, voter := range layout.Voters() {
		voters = append(voters, voter.ID)
	}
	responses := revisionsMethod.CallAll(ctx, m.config.RPC, voters, struct{}{})
	for _, response := range responses {
		if max(response.Revision, response.Pending) > layout.Revision() {
			return false
		}
	}
	return len(responses) > len(voters)/2
}

// ChangePart has the members agree on a new value for a part of the layout, in the same way as
// ChangeSettings.
func (m *Manager) ChangePart(ctx context.Context, number ring.Part, change func(current []byte) (next []byte, err error)) error {
	return m.ChangeParts(ctx, func(current *ring.Layout) (map[ring.Part][]byte, error) {
		encoded, err := change(current.Part(number))
		return map[ring.Part][]byte{number: encoded}, err
	})
}

// ChangeParts is like ChangePart, and changes all parts that change returns atomically.
func (m *Manager) ChangeParts(ctx context.Context, change func(current *ring.Layout) (map[ring.Part][]byte, error)) error {
	return m.reviseSettings(ctx, func(current *ring.Layout) (*ring.Layout, error) {
		parts, err := change(current)
		if err != nil {
			return nil, err
		}
		next, err := current.WithParts(parts)
		if err != nil {
			return nil, newError(Conflict, "the cluster settings are too large").withCause(err)
		}
		return next, nil
	})
}

// SetTransferLimit sets how many bytes per second each node may receive for a ring change; 0 means
// no limit. The result lists which nodes have applied it. Errors are of type *Error.
func (m *Manager) SetTransferLimit(ctx context.Context, bytesPerSecond int64) (api.RingLimitResult, error) {
	if bytesPerSecond < 0 {
		return api.RingLimitResult{}, newError(Invalid, "invalid limit of %d bytes per second: use a positive number, or 0 for no limit", bytesPerSecond)
	}
	err := m.reviseSettings(ctx, func(current *ring.Layout) (*ring.Layout, error) {
		return current.WithTransferLimit(bytesPerSecond)
	})
	if err != nil {
		return api.RingLimitResult{}, err
	}

	out := api.RingLimitResult{Limit: bytesPerSecond, Nodes: []string{}, Failed: map[string]string{}}
	unresponsive := m.AwaitLayoutPropagation(ctx)
	v := m.snapshotView()
	for _, member := range v.layout.AllMembers() {
		switch {
		case !slices.Contains(unresponsive, member.Name):
			out.Nodes = append(out.Nodes, member.Name)
		case v.node(member.ID).Alive:
			out.Failed[member.Name] = "it does not respond, and will apply the limit when gossip reaches it"
		default:
			out.Failed[member.Name] = "it is dead, and will apply the limit when it is back"
		}
	}
	slices.Sort(out.Nodes)
	return out, nil
}

// reviseSettings has the members agree on a new revision of the layout, in the same way as
// ChangeSettings.
func (m *Manager) reviseSettings(ctx context.Context, change func(current *ring.Layout) (next *ring.Layout, err error)) error {
	for {
		v, err := m.requireView()
		if err != nil {
			return err
		}
		// runPaxos checks this too, but the errors below would mislead such a caller, or reveal newer settings.
		if err := m.checkMayPropose(ctx, v.layout); err != nil {
			return err
		}
		if reason := v.noMajorityReason(v.layout); reason != "" {
			return newError(Unavailable, "%s", reason)
		}
		next, err := change(v.layout)
		if err != nil {
			return err
		}
		next, err = next.WithProposalID(rand.Uint64())
		if err != nil {
			return newError(Conflict, "the cluster settings are too large").withCause(err)
		}

		newest, acceptSent, err := m.runPaxos(ctx, v.layout, next, "settings changed")
		if err != nil {
			return err
		}
		if !acceptSent {
			continue // the proposal cannot have won
		}
		won, err := m.wasChosen(ctx, next, newest)
		if won || err != nil {
			return err
		}
	}
}

// AwaitLayoutPropagation waits until all live nodes have this node's current layout. It returns the
// names of the members and joining nodes that do not confirm that within a second.
func (m *Manager) AwaitLayoutPropagation(ctx context.Context) (unresponsive []string) {
	_, unresponsive = m.askOnceLayoutArrives(ctx, "")
	return unresponsive
}

// AnyNodeEverStoredBucket is like AwaitLayoutPropagation. In addition, it reports whether any node that
// has confirmed the layout has ever held a key of the bucket.
func (m *Manager) AnyNodeEverStoredBucket(ctx context.Context, bucket string) (held bool, unresponsive []string) {
	return m.askOnceLayoutArrives(ctx, bucket)
}

// askOnceLayoutArrives sends a bucketKeysRequest for the current layout to all live nodes.
func (m *Manager) askOnceLayoutArrives(ctx context.Context, bucket string) (held bool, unresponsive []string) {
	v := m.snapshotView()
	if v.layout == nil {
		return false, []string{v.name(v.self)}
	}

	var targets []ring.NodeID
	for _, n := range v.nodes {
		// A member of a new ring may not have announced that ring yet.
		if n.Alive && (v.inLayout(n.ID) || n.Ring > 0) {
			targets = append(targets, n.ID)
		}
	}
	request := bucketKeysRequest{Revision: v.layout.Revision(), Bucket: bucket}
	responses := everStoredMethod.CallAll(ctx, m.config.RPC, targets, request)

	for _, hasKeys := range responses {
		held = held || hasKeys
	}
	for _, member := range v.layout.AllMembers() {
		if _, responded := responses[member.ID]; !responded {
			unresponsive = append(unresponsive, member.Name)
		}
	}
	return held, unresponsive
}

// handleEverStored serves a request from askOnceLayoutArrives, after waiting for the
// requested revision of the layout.
func (m *Manager) handleEverStored(ctx context.Context, _ ring.NodeID, request bucketKeysRequest) (bool, error) {
	for {
		if l := m.config.Membership.Layout(); l != nil && l.Revision() >= request.Revision {
			break
		}
		sleep(ctx, time.Millisecond)
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
	}
	if request.Bucket == "" {
		return false, nil
	}
	return m.config.Requests.HasEverStoredBucket(ctx, request.Bucket)
}
