package storage

import (
	"cmp"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxViewBytes is the size of the large entries after which a replica leaves a key's older states to the next read.
const maxViewBytes = 4 << 20

// partitionView is a past.View of one partition.
type partitionView struct {
	past.View
	o         *Objects
	source    string // the ID of the bucket whose history it shows
	partition int
}

// openView returns the view that a bucket ID stands for. It fails if the history has ended.
func (o *Objects) openView(id string, partition int) (partitionView, error) {
	view := past.ParseView(id)
	history := o.histories()[view.History]
	if history.Bucket != view.History || view.History == "" {
		return partitionView{}, &generationError{bucket: view.History, state: ring.GenerationFuture}
	}
	return partitionView{View: view, o: o, source: history.Source, partition: partition}, nil
}

func (v *partitionView) currentKey(name string) ring.Key {
	return v.o.groups.keyInPartition(v.partition, v.source, name)
}

func (v *partitionView) entryKey(name string, id past.ID) ring.Key {
	return v.o.groups.keyInPartition(v.partition, v.History, past.Name(name, id))
}

// readView is Get for a key of a view.
func (o *Objects) readView(key ring.Key) (object []byte, digest uint64, err error) {
	v, err := o.openView(key.Bucket, partitionOf(key.Token, o.groups.partitions))
	if err != nil {
		return nil, 0, err
	}
	items, err := v.readItems(key.Name)
	if err != nil || len(items) == 0 {
		return nil, 0, err
	}
	reply := past.NewReply(items)
	object = vclock.AppendObject(make([]byte, 0, vclock.EncodedSize(reply)), reply)
	return object, ring.Digest(object), nil
}

// readViewSize is ReadSize for a key of a view. It may count states that readView leaves out.
func (o *Objects) readViewSize(key ring.Key) int {
	v, err := o.openView(key.Bucket, partitionOf(key.Token, o.groups.partitions))
	if err != nil {
		return 0
	}
	size := o.ReadSize(v.currentKey(key.Name))
	if !o.listing.mayHaveLargeEntries(v.History) {
		return size
	}
	ids, _ := v.selectEntries(key.Name) // errors are left to readView
	for _, id := range ids {
		size += o.ReadSize(v.entryKey(key.Name, id))
	}
	return size
}

// readItems returns the items of a key. It reads the current state first, which is among the entries if it is
// replaced meanwhile.
func (v *partitionView) readItems(name string) (items []past.Item, err error) {
	stored, err := v.get(v.currentKey(name))
	if err != nil {
		return nil, err
	}
	current, id := past.StateOf(stored)
	if stored.IsRegister() {
		head := past.ID{Kind: past.Head, Dot: stored.Siblings[0].Dot}
		items = append(items, past.Item{ID: head, State: vclock.AppendObject(nil, past.WithoutValues(current))})
	}
	var later, upToNow vclock.Clock // of the states after the time of the entry in the loop, and including that time
	time := id.Time
	if id.Kind == past.Replaced && id.Time <= v.At {
		items = append(items, past.Item{ID: id, State: vclock.AppendObject(nil, current)})
		upToNow = current.Clock
	}

	ids, err := v.selectEntries(name)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		if id.Time < time {
			later = upToNow
		}
		time = id.Time
		if id.Kind == past.More {
			items = append(items, past.Item{ID: id})
			continue
		}
		if v.Count == 0 && id.Kind == past.Replaced && later.Contains(id.Dot) {
			continue
		}
		entry, err := v.get(v.entryKey(name, id))
		if err != nil {
			return nil, err
		}
		for _, version := range entry.Siblings {
			clock, err := vclock.DecodeClockOfObject(version.Value)
			if err != nil {
				return nil, err
			}
			upToNow = upToNow.Join(clock)
			items = append(items, past.Item{ID: id, Restored: vclock.IsWeak(version), State: version.Value})
		}
	}

	erasedUpTo, err := v.o.erasedUpTo(v.partition, v.History, name)
	if erasedUpTo != 0 {
		items = append(items, past.Item{ID: past.ID{Kind: past.Erasure, Time: erasedUpTo}})
	}
	return items, err
}

func (v *partitionView) get(key ring.Key) (vclock.Object, error) {
	encoded, _, err := v.o.Get(key)
	if encoded == nil {
		return vclock.Object{}, err
	}
	return vclock.DecodeObject(encoded)
}

// selectEntries returns the entries that the view shows of a key, newest first. The last may be a past.More.
func (v *partitionView) selectEntries(name string) ([]past.ID, error) {
	ids, err := v.findEntries(name, past.Final, v.Count+1)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(ids, func(a, b past.ID) int { return cmp.Compare(b.Time, a.Time) })

	times := 0
	size := 0
	for i, id := range ids {
		if i == 0 || id.Time != ids[i-1].Time {
			if v.Count == 0 && i > 0 && ids[i-1].Kind == past.Final {
				return ids[:i], nil
			}
			if v.Count > 0 && (times == v.Count || times > 0 && size >= maxViewBytes) {
				return append(ids[:i], past.ID{Kind: past.More, Time: id.Time}), nil
			}
			if id.Time <= v.At {
				times++
			}
		}
		if v.Count > 1 && v.o.listing.mayHaveLargeEntries(v.History) {
			size += v.o.ReadSize(v.entryKey(name, id))
		}
	}
	return ids, nil
}

// findEntries returns, from each section of a key from a kind on, the entries with the newest count times up to the
// view's. For a register, it also returns the first past.Final after that. It takes at most two seeks for each section.
func (v *partitionView) findEntries(name string, from past.Kind, count int) (ids []past.ID, err error) {
	prefix := slices.Clip(record.AppendListingKey(nil, v.partition, v.History, past.Prefix(name)))
	iter := v.o.db.NewIterator(util.BytesPrefix(prefix), nil)
	defer iter.Release()

	var previous, laterFinal past.ID
	times := 0
	for found := iter.Seek(append(prefix, byte(from))); found; {
		id := past.ParseID(iter.Key())
		if id.Kind == past.Final && id.Actor == vclock.Register && id.Time > v.At {
			laterFinal = id
			found = iter.Next()
			continue
		}
		if id.Time > v.At {
			found = skipTo(iter, id.SectionAt(v.At).Append(prefix))
			continue
		}

		if id.SectionEnd() != previous.SectionEnd() {
			times = 1
		} else if id.Time != previous.Time {
			times++
		}
		previous = id
		if times > count {
			found = skipTo(iter, id.SectionEnd().Append(prefix))
			continue
		}
		ids = append(ids, id)
		found = iter.Next()
	}
	if err := iter.Error(); err != nil {
		return nil, v.o.db.scanError(err)
	}
	if laterFinal != (past.ID{}) {
		ids = append(ids, laterFinal)
	}
	return ids, nil
}
