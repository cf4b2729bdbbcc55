package txn

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// record is the value of a slot: the decision about one attempt. In a new slot it is zero.
type record struct {
	attempt   uint64 // the Revision of the attempt's ID
	committed bool
	writes    []keyWrite // only if it is committed
}

// keyWrite is one write of a committed transaction.
type keyWrite struct {
	key ring.Key
	register.TxnWrite
}

// recordFormat is the first byte of an encoded record, which is stored on disk.
const recordFormat = 1

var errCorruptRecord = errors.New("the record of a transaction is corrupt")

func (r *record) Wire(c *wire.Codec) {
	const minWriteSize = 16
	c.Fixed64(&r.attempt)
	c.Bools(&r.committed)
	wire.List(c, &r.writes, minWriteSize, func(w *keyWrite) {
		message.WireKey(c, &w.key)
		w.Wire(c)
	})
}

func (r *record) encode() []byte { return wire.Marshal([]byte{recordFormat}, r) }

// decodeRecord is the inverse of record.encode. The result points into encoded.
func decodeRecord(encoded []byte) (r record, err error) {
	reader := wire.NewReader(encoded, errCorruptRecord)
	reader.ExpectVersion(recordFormat)
	err = wire.Unmarshal(reader, &r)
	return r, err
}

// committedWrite returns what the record has an attempt write to a key, or nil.
func (r *record) committedWrite(id register.TxnID, key ring.Key) *register.TxnWrite {
	if r.attempt != id.Revision {
		return nil
	}
	for i := range r.writes {
		if written := r.writes[i].key; written.Bucket == key.Bucket && written.Name == key.Name { // ring tokens differ in key groups
			return &r.writes[i].TxnWrite
		}
	}
	return nil
}

// slot is the state of a slot at one revision. If the slot is gone, the record is zero.
type slot struct {
	record

	// next has that revision, so it is the ID of the only attempt in this slot that is undecided.
	next register.TxnID
}

func slotKey(id register.TxnID) ring.Key { return ring.NewKey(bucket.TxnSlots(id.N), id.Slot) }

// readSlot returns the current state of an attempt's slot.
func (m *Manager) readSlot(ctx context.Context, id register.TxnID) (*slot, *request.Error) {
	object, e := m.registers.ReadSlot(ctx, slotKey(id))
	if e != nil {
		return nil, e
	}
	id.Revision = object.MaxTime()
	if object.CountValues() == 0 {
		return &slot{next: id}, nil
	}
	decoded, err := decodeRecord(object.Siblings[0].Value)
	if err != nil {
		m.config.Logger.Error("cannot decode the decision of a transaction; its keys stay locked", "slot", id.Slot, "error", err)
		return nil, request.Reject(api.CodeInternal, "%v", err)
	}
	return &slot{record: decoded, next: id}, nil
}

// swapSlot stores a record if the slot still has the revision of id, and returns the new state.
func (m *Manager) swapSlot(ctx context.Context, id register.TxnID, r record, startBy time.Time) (*slot, *request.Error) {
	value := request.Value{ContentType: vclock.TypeBytes, Bytes: r.encode()}
	revision, e := m.registers.SwapSlot(ctx, slotKey(id), id.Revision, value, startBy)
	if e != nil {
		return nil, e
	}
	id.Revision = revision
	return &slot{record: r, next: id}, nil
}

// decide proposes a decision for an attempt, and returns the slot once the attempt is decided in any way.
func (m *Manager) decide(ctx context.Context, id register.TxnID, proposal record, startBy time.Time) (*slot, *request.Error) {
	decided, e := m.swapSlot(ctx, id, proposal, startBy)
	if e != nil && e.Code == api.CodePreconditionFailed {
		return m.readSlot(ctx, id)
	}
	return decided, e
}

// abort aborts an attempt unless it is already decided, and returns the slot.
func (m *Manager) abort(ctx context.Context, id register.TxnID) (*slot, *request.Error) {
	return m.decide(ctx, id, record{attempt: id.Revision}, time.Time{})
}

// maxSlotNameTries bounds the search for a slot that this node leads. It may lead none.
const maxSlotNameTries = 64

// takeSlot returns the ID for a new attempt, in a slot with n replicas.
func (m *Manager) takeSlot(ctx context.Context, n int) (register.TxnID, *request.Error) {
	if id, ok := m.freeSlots.take(n); ok && m.isWorthReusing(id) {
		return id, nil
	}
	return m.createSlot(ctx, n)
}

func (m *Manager) createSlot(ctx context.Context, n int) (register.TxnID, *request.Error) {
	id := m.chooseNewSlot(n)
	created, e := m.swapSlot(ctx, id, record{}, time.Time{})
	if e != nil {
		return register.TxnID{}, e
	}
	m.updateStats(func(s *Stats) { s.SlotsCreated++ })
	return created.next, nil
}

// isWorthReusing reports whether a free slot is as good as a new one. After a failover, another node may
// lead it, and each commit would hold its locks for an additional round trip. But this node may lead no slots at
// all, so it looks at a random one first.
func (m *Manager) isWorthReusing(id register.TxnID) bool {
	if !m.registers.HasMajority(slotKey(id)) {
		return false
	}
	if m.registers.Leads(slotKey(id)) {
		return true
	}
	leadsOtherSlots := m.registers.Leads(slotKey(register.TxnID{N: id.N, Slot: rand.Text()}))
	return !leadsOtherSlots
}

// chooseNewSlot names a slot that does not exist yet. It avoids partitions without a majority, in which a
// transaction would fail although all its keys are available.
func (m *Manager) chooseNewSlot(n int) register.TxnID {
	chosen := register.TxnID{N: n, Slot: rand.Text()}
	for range maxSlotNameTries {
		candidate := register.TxnID{N: n, Slot: rand.Text()}
		if !m.registers.HasMajority(slotKey(candidate)) {
			continue
		}
		chosen = candidate
		if m.registers.Leads(slotKey(chosen)) { // its commits need not be forwarded
			break
		}
	}
	return chosen
}
