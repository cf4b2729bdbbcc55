package storage

import (
	"encoding/binary"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// A replica group that has lost its majority has no leader that could propose a version again, but
// its surviving owners must still sync to complete the ring change. They waive their promises: they
// store versions with lower ballots, and in return stop voting for them. Paxos forbids only the vote.

// WaivedBelow returns the ballot below which versions of a register may have been stored despite a
// promise, or 0. This node must not acknowledge such a version, or return it to a quorum read. Call
// WaivedBelow after reading or merging the version. It never blocks.
func (p *Promises) WaivedBelow(key ring.Key) register.Ballot {
	if !p.anyWaiver.Load() {
		return 0
	}
	state := p.groups.get(p.groups.groupOf(key))
	if state == nil {
		return 0
	}
	return register.Ballot(state.promise.waived.Load())
}

// isWaived reports whether a version of a register may be stored regardless of the promise.
func (p *Promises) isWaived(key ring.Key, version vclock.Object) bool {
	return register.BallotOf(version) < p.WaivedBelow(key) && p.allowsWaiver(p.groups.groupOf(key))
}

func (p *Promises) allowsWaiver(group ring.ReplicaGroup) bool {
	return p.mayWaive != nil && p.mayWaive(group)
}

// waiveIfAllowed durably waives a promised ballot in the group of a key, if Config.WaivesPromises
// allows that. The caller holds no stripe.
func (p *Promises) waiveIfAllowed(key ring.Key, promised register.Ballot) (waived bool, err error) {
	if err := p.db.beginOperation("waive promise"); err != nil {
		return false, err
	}
	defer p.db.refs.release()
	group := p.groups.groupOf(key)
	if !p.allowsWaiver(group) {
		return false, nil
	}

	state := &p.groups.getOrCreate(group).promise
	state.mu.Lock()
	defer state.mu.Unlock()
	ballot := max(uint64(promised), state.waived.Load())
	if err := p.db.putSynced(record.GroupMetadataKey(record.MetaWaiver, group), binary.BigEndian.AppendUint64(nil, ballot)); err != nil {
		return false, fmt.Errorf("waive promise: %w", err)
	}
	p.anyWaiver.Store(true)
	state.waived.Store(ballot)
	return true, nil
}

// EndWaivers lets this node vote for all its registers again, in the groups for which synced returns
// true. In those, every majority must have the newest version that any owner has. The change is not
// fsynced, because it is always safe to keep a waiver.
func (p *Promises) EndWaivers(synced func(ring.ReplicaGroup) bool) error {
	if !p.anyWaiver.Load() {
		return nil
	}
	if err := p.db.beginOperation("end waivers"); err != nil {
		return err
	}
	defer p.db.refs.release()

	return p.scanWaivers(func(group ring.ReplicaGroup, _ uint64) error {
		if !synced(group) {
			return nil
		}
		state := &p.groups.getOrCreate(group).promise
		state.mu.Lock()
		defer state.mu.Unlock()
		var batch leveldb.Batch
		batch.Delete(record.GroupMetadataKey(record.MetaWaiver, group))
		if err := p.db.write(&batch); err != nil {
			return fmt.Errorf("end waivers: %w", err)
		}
		state.waived.Store(0)
		return nil
	})
}

func (p *Promises) loadWaivers() error {
	return p.scanWaivers(func(group ring.ReplicaGroup, ballot uint64) error {
		p.anyWaiver.Store(true)
		p.groups.getOrCreate(group).promise.waived.Store(ballot)
		return nil
	})
}

func (p *Promises) scanWaivers(visit func(group ring.ReplicaGroup, ballot uint64) error) error {
	return p.db.scanMetadata(record.MetaWaiver, func(dbKey, value []byte) error {
		group, ok := record.ParseGroupMetadataKey(record.MetaWaiver, dbKey)
		if len(value) != 8 || !ok || !isValidGroup(group, p.groups.partitions) {
			return fmt.Errorf("%w: metadata %q is %x", ErrCorrupt, dbKey, value)
		}
		return visit(group, binary.BigEndian.Uint64(value))
	})
}
