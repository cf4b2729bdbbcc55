package node

import (
	"context"
	"time"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/node/provision"
	"github.com/rondodb/rondo/ring"
)

// apiAgreement is the consensus on the layout as the API uses it.
type apiAgreement struct{ *topology.Manager }

// ChangePart also tells the provisioners about a change of the users, in the same agreement.
func (a apiAgreement) ChangePart(ctx context.Context, number ring.Part, change func(current []byte) ([]byte, error)) error {
	if number != ring.Users {
		return a.Manager.ChangePart(ctx, number, change)
	}
	return a.ChangeParts(ctx, func(current *ring.Layout) (map[ring.Part][]byte, error) {
		users, err := change(current.Part(ring.Users))
		if err != nil {
			return nil, err
		}
		return provision.UserParts(current, users)
	})
}

// ChangeParts also records the users that a change removes, in the same agreement.
func (a apiAgreement) ChangeParts(ctx context.Context, change func(*ring.Layout) (map[ring.Part][]byte, error)) error {
	return a.Manager.ChangeParts(ctx, func(current *ring.Layout) (map[ring.Part][]byte, error) {
		parts, err := change(current)
		users, changesUsers := parts[ring.Users]
		if err != nil || !changesUsers {
			return parts, err
		}
		before, err := auth.Decode(current.Part(ring.Users))
		if err != nil {
			return nil, err
		}
		after, err := auth.Decode(users)
		if err != nil {
			return nil, err
		}
		parts[ring.RemovedUsers] = auth.RecordRemovals(current.Part(ring.RemovedUsers), before, after)
		return parts, nil
	})
}

// confirmLayout closes layoutConfirmed once a majority of the voters has no newer layout than this node, which
// may have missed a revocation or a change of bucket settings while it was down.
func (in *instance) confirmLayout(ctx context.Context) {
	select {
	case <-in.formed:
	case <-ctx.Done():
		return
	}

	// An attempt waits for every voter, so the first ones are short.
	timeouts := pacing.Backoff{Initial: 250 * time.Millisecond, Max: 2 * time.Second}
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, timeouts.Next())
		if in.topology.IsNewest(attempt, in.Layout()) {
			cancel()
			close(in.layoutConfirmed)
			in.failsToConfirmLayout.Store(false)
			return
		}
		<-attempt.Done()
		cancel()
		in.failsToConfirmLayout.Store(true)
	}
}
