package txn

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxHoldsPerUser bounds the size of the register of holds. A further hold ends the user's oldest one: the sweeper
// ends abandoned holds only while there are slots, so refusing it could stop backups for good.
const maxHoldsPerUser = 32

// holdsKey is the register that lists the holds. Its name is too short to be that of a token. A record may be
// replaced or deleted only once all holds have ended that a read of this register has found after the commit.
var holdsKey = ring.NewKey(bucket.TxnTokens(request.DefaultBucket.N), "holds")

// hold keeps the records of all transactions that commit while it exists, as the redo log of a backup.
type hold struct {
	ID       string `json:"id"`
	User     string `json:"user,omitempty"`
	Renewals int    `json:"renewals"`
}

// BeginHold starts to keep commit records, and returns the ID of the hold. Unless it is renewed, the hold ends
// after api.TxnLogLease. It fails with api.CodeConflict while a node would ignore it.
func (m *Manager) BeginHold(ctx context.Context) (id string, err error) {
	if err := m.checkUpgraded(ctx); err != nil {
		return "", err
	}
	// The caller cannot choose the ID, because a delayed copy of its request could hide a gap.
	added := hold{ID: rand.Text(), User: request.UserOf(ctx)}
	return added.ID, m.changeHolds(ctx, func(holds []hold) ([]hold, error) {
		own := slices.DeleteFunc(slices.Clone(holds), func(h hold) bool { return h.User != added.User })
		if len(own) >= maxHoldsPerUser {
			holds = slices.DeleteFunc(holds, func(h hold) bool { return h == own[0] })
		}
		return append(holds, added), nil
	})
}

// checkUpgraded fails while a node might ignore holds. A new or wiped node does not know the version of a member that
// has been down since, but an earlier hold shows that the upgrade is over.
func (m *Manager) checkUpgraded(ctx context.Context) error {
	cause := m.config.CheckProtocol(peer.ProtocolTxnLog)
	if cause == nil {
		return nil
	}
	if hasUnknownMember := m.config.CheckProtocol(1) != nil; hasUnknownMember {
		if _, revision, err := m.readHolds(ctx); err != nil || revision != 0 {
			return err
		}
	}
	return request.Reject(api.CodeConflict, "%v", cause)
}

// RenewHold extends a hold. Success proves that no record has been discarded since it began.
func (m *Manager) RenewHold(ctx context.Context, id string) error {
	return m.changeHolds(ctx, func(holds []hold) ([]hold, error) {
		i := slices.IndexFunc(holds, func(h hold) bool { return h.ID == id })
		if i < 0 {
			return nil, request.Reject(api.CodeConflict, "the transaction log has ended, because it was closed, displaced by newer ones, or not renewed for %v", api.TxnLogLease)
		}
		holds[i].Renewals++
		return holds, nil
	})
}

// EndHold ends a hold, unless it has ended already.
func (m *Manager) EndHold(ctx context.Context, id string) error {
	return m.removeHolds(ctx, func(h hold) bool { return h.ID == id })
}

func (m *Manager) removeHolds(ctx context.Context, selects func(hold) bool) error {
	return m.changeHolds(ctx, func(holds []hold) ([]hold, error) { return slices.DeleteFunc(holds, selects), nil })
}

// readHolds returns the holds, and the revision of their register, which is 0 if it has no value.
func (m *Manager) readHolds(ctx context.Context) (holds []hold, revision uint64, err error) {
	object, e := m.registers.ReadSlot(ctx, holdsKey)
	if e != nil {
		return nil, 0, e
	}
	if object.CountValues() == 0 {
		return nil, 0, nil
	}
	if err := json.Unmarshal(object.Siblings[0].Value, &holds); err != nil {
		return nil, 0, request.Reject(api.CodeInternal, "decode the list of transaction logs: %v", err)
	}
	return holds, object.MaxTime(), nil
}

// changeHolds replaces the holds by compare-and-set. change is called again if another change was first.
func (m *Manager) changeHolds(ctx context.Context, change func([]hold) ([]hold, error)) error {
	for {
		holds, revision, err := m.readHolds(ctx)
		if err != nil {
			return err
		}
		changed, err := change(slices.Clone(holds))
		if err != nil || slices.Equal(changed, holds) {
			return err
		}
		encoded, err := json.Marshal(changed)
		if err != nil {
			return err
		}
		_, e := m.registers.SwapSlot(ctx, holdsKey, revision, request.Value{ContentType: vclock.TypeBytes, Bytes: encoded}, time.Time{})
		if e == nil {
			return nil
		}
		if e.Code != api.CodePreconditionFailed {
			return e
		}
	}
}

// holdAges records since when the sweeper has seen each hold without a renewal, by its monotonic clock.
type holdAges map[hold]time.Time

// liveHolds ends the holds whose leases have expired, and returns the IDs of the others.
func (m *Manager) liveHolds(ctx context.Context, ages holdAges) (ids []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	holds, _, err := m.readHolds(ctx)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(ages, func(h hold, _ time.Time) bool { return !slices.Contains(holds, h) })

	var expired []hold
	for _, h := range holds {
		ids = append(ids, h.ID) // an expired one too, because it may be renewed before it is removed
		if since, isKnown := ages[h]; !isKnown {
			ages[h] = time.Now()
		} else if time.Since(since) > api.TxnLogLease {
			expired = append(expired, h)
		}
	}
	if len(expired) == 0 {
		return ids, nil
	}
	return ids, m.removeHolds(ctx, func(h hold) bool { return slices.Contains(expired, h) })
}
