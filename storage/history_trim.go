package storage

import (
	"strings"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// historyQueues returns a queue for each history bucket of a group. It is the bucket's index of changes.
func (gc *TombstoneGC) historyQueues(state *groupState) (queues []gcQueue) {
	for id, history := range gc.objects.histories() {
		if id != history.Bucket || gc.groups.bucketGrouping(id).n != state.group.N {
			continue
		}
		queues = append(queues, gcQueue{
			head:  state.historyHead(id),
			keys:  func(from, to uint64) *util.Range { return record.HistoryRange(state.group.Partition, id, from, to) },
			parse: record.ParseHistoryKey,
			delay: uint64(history.Keep),
		})
	}
	return queues
}

// historyHead returns the head of a history bucket's queue.
func (g *groupState) historyHead(bucket string) *gcQueueHead {
	head, ok := g.historyHeads.Load(bucket)
	if !ok {
		head, _ = g.historyHeads.LoadOrStore(strings.Clone(bucket), new(gcQueueHead))
	}
	return head.(*gcQueueHead)
}

// trimEntry removes the entry for a record of the index of changes. It leaves no tombstone: every owner
// rejects the entry from now on, or soon will.
func (gc *TombstoneGC) trimEntry(state *groupState, dbKey []byte) (removed bool, err error) {
	_, bucket, name, err := record.ParseHistoryKey(dbKey)
	if err != nil {
		return false, gc.db.reportCorruptObject(ring.Key{}, err)
	}
	return gc.objects.removeIf(gc.groups.keyInPartition(state.group.Partition, bucket, name), always)
}

func always(ring.ReplicaGroup, vclock.Object, uint64) bool { return true }

// removeErased removes the entries that an erasure covers. That happens when it arrives, and again before it is
// garbage collected, because a crash may have interrupted the work, or a late write may have added an entry.
func (o *Objects) removeErased(erasure ring.Key) error {
	partition := partitionOf(erasure.Token, o.groups.partitions)
	name := past.KeyOf(erasure.Name)
	upTo, err := o.erasedUpTo(partition, erasure.Bucket, name)
	if err != nil {
		return err
	}
	entries := util.BytesPrefix(record.AppendListingKey(nil, partition, erasure.Bucket, past.Prefix(name)))
	return o.db.scan(entries, func(dbKey, _ []byte) error {
		id := past.ParseID(dbKey)
		if !id.IsErased(upTo) {
			return nil
		}
		_, err := o.removeIf(o.groups.keyInPartition(partition, erasure.Bucket, past.Name(name, id)), always)
		return err
	})
}
