package antientropy

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// leafRange is a differing leaf, or a token range within one, with the local objects in it.
type leafRange struct {
	leafRef
	from    uint64        // first token
	to      uint64        // last token, inclusive
	objects []localObject // in token order
	intact  bool          // the local leaf was readable and matched its hash
}

// localObject identifies the state of one object in the local store.
type localObject struct {
	key    ring.Key
	digest uint64
}

// split keeps the first limit objects in r, plus any that share a token with the last of them, and
// returns a range with the rest. It returns nil if no objects are left over.
func (r *leafRange) split(limit int) *leafRange {
	cut := limit
	for cut < len(r.objects) && r.objects[cut].key.Token == r.objects[cut-1].key.Token {
		cut++
	}
	if cut >= len(r.objects) {
		return nil
	}

	rest := *r
	rest.from = r.objects[cut].key.Token
	rest.objects = r.objects[cut:]
	r.to = rest.from - 1
	r.objects = r.objects[:cut:cut]
	return &rest
}

// compareLeafObjects sends the digests of the local objects in the next differing leaves. It merges
// the objects that the peer returns, and queues those that the peer wants.
func (x *exchange) compareLeafObjects() error {
	if err := x.waitForRateLimit(); err != nil {
		return err
	}
	request := x.newListsRequest()
	response, err := callPeer(x, listsMethod, request)
	if err != nil {
		return err
	}

	for i := range response.items {
		diff := &response.items[i]
		local := x.ranges[0]
		if err := x.applyDiff(local, diff); err != nil {
			return err
		}
		if diff.partial {
			// The response was full. Keep the rest of the range queued for the next request.
			local.from = diff.resume
			local.objects = slices.DeleteFunc(local.objects, func(object localObject) bool {
				return object.key.Token < diff.resume
			})
			break
		}
		x.ranges = x.ranges[1:]
		x.finishPending(local.groupIndex)
	}
	return nil
}

// newListsRequest builds a request from the front of x.ranges, reading more leaves as needed until
// the window is full. Leaves that exceed the window are split. The ranges stay queued until the peer
// has compared them.
func (x *exchange) newListsRequest() listsRequest {
	request := listsRequest{budget: x.responseBudget()}
	windowLeft := x.window
	if x.role == rolePendingOwner {
		// Under a low rate limit, a request should not be larger than its response.
		windowLeft = min(windowLeft, request.budget/bytesPerListEntry)
	}
	for i := 0; windowLeft > 0; i++ {
		if i == len(x.ranges) {
			if len(x.leaves) == 0 {
				break
			}
			x.ranges = append(x.ranges, x.readLeaves(x.popLeafBatch())...)
		}

		local := x.ranges[i]
		if rest := local.split(x.window); rest != nil {
			x.addPending(local.groupIndex)
			x.ranges = slices.Insert(x.ranges, i+1, rest)
		}

		digests := make([]objectDigest, len(local.objects))
		for k, object := range local.objects {
			digests[k] = objectDigest{token: object.key.Token, digest: object.digest}
		}
		request.items = append(request.items, listItem{
			group:   x.groups[local.groupIndex].ReplicaGroup,
			leaf:    local.leaf,
			from:    local.from,
			to:      local.to,
			digests: digests,
		})
		windowLeft -= 1 + len(digests)
	}
	return request
}

// popLeafBatch removes as many leaves from the stack as one ReadLeaves call can serve, and at least one.
// Adjacent leaves then share an iterator, which costs more than reading their objects.
func (x *exchange) popLeafBatch() []leafRef {
	var batch []leafRef
	for _, next := range slices.Backward(x.leaves) {
		if len(batch) > 0 {
			last := batch[len(batch)-1]
			if len(batch) == maxLeavesPerSnapshot || next.groupIndex != last.groupIndex || next.leaf <= last.leaf {
				break
			}
		}
		batch = append(batch, next)
	}
	x.leaves = x.leaves[:len(x.leaves)-len(batch)]
	return batch
}

// readLeaves returns the readable local objects of each leaf in a batch. If a leaf is damaged, it also
// fails the group and requests a scrub of the partition.
func (x *exchange) readLeaves(batch []leafRef) []*leafRange {
	group := x.groups[batch[0].groupIndex].ReplicaGroup
	leaves := make([]int, len(batch))
	ranges := make([]*leafRange, len(batch))
	for i, ref := range batch {
		leaves[i] = ref.leaf
		ranges[i] = &leafRange{leafRef: ref, intact: true}
		ranges[i].from, ranges[i].to = ring.LeafTokens(ref.leaf)
	}
	addObject := func(i int, key ring.Key, _ storage.ScannedObject, digest uint64) bool {
		ranges[i].objects = append(ranges[i].objects, localObject{key: key, digest: digest})
		x.progress.Read++
		return true
	}
	intact, err := x.config.Store.ReadLeaves(group, leaves, addObject)
	if err == nil && !slices.Contains(intact, false) {
		return ranges
	}

	if len(batch) > 1 {
		// Damage in one leaf spoils the whole batch, but must not keep the others from being repaired.
		for i := range batch {
			ranges[i] = x.readLeaves(batch[i : i+1])[0]
		}
		return ranges
	}
	readError := ""
	if err != nil {
		readError = err.Error()
	}
	ranges[0].intact = false
	x.scrub.requestEarlyScrub(group.Partition)
	x.failDamagedLeaf(batch[0], x.self, readError)
	return ranges
}

// failDamagedLeaf records that a node's leaf is unreadable or, if readError is empty, does not match
// its hash. The exchange continues with everything else.
func (x *exchange) failDamagedLeaf(ref leafRef, node ring.NodeID, readError string) {
	reason := cmp.Or(readError, "its objects do not match the Merkle tree")
	x.failGroup(ref.groupIndex, "leaf %d on %s: %s", ref.leaf, x.config.NodeName(node), reason)
}

// applyDiff merges the objects that the peer returned for a range, and queues those that it wants.
func (x *exchange) applyDiff(local *leafRange, diff *itemDiff) error {
	if diff.damaged {
		x.failDamagedLeaf(local.leafRef, x.peer, diff.readError)
	}
	peerDigests, err := x.mergeReceived(local, diff.objects)
	if err != nil {
		return err
	}
	return x.queueWanted(local, diff.wanted, peerDigests)
}

// mergeReceived merges the peer's objects into the local store, and returns the digests of those that
// were accepted.
func (x *exchange) mergeReceived(local *leafRange, objects []message.Object) (map[ring.Key]uint64, error) {
	if x.role == roleFormerOwner && len(objects) > 0 {
		return nil, fmt.Errorf("compare lists: %w: unrequested objects", message.ErrMalformed)
	}

	group := &x.groups[local.groupIndex]
	peerDigests := make(map[ring.Key]uint64, len(objects))
	for _, object := range objects {
		if err := x.task.YieldForWrite(x.ctx, 1, len(object.Data)); err != nil {
			return nil, err
		}
		x.chargeReceived(object)
		digest := ring.Digest(object.Data)
		err := x.config.Store.Merge(object.Key, object.Data)
		switch {
		case err == nil:
			x.progress.Received++
			group.received = true
			peerDigests[object.Key] = digest
		case message.IsCollected(err) && local.intact:
			// This node has garbage collected the object, so the peer must remove it too.
			x.counters.alreadyCollected.Add(1)
			entry := pushEntry{n: group.N, key: object.Key, digest: digest, groupIndex: local.groupIndex}
			if err := x.queueCollectedRemoval(entry); err != nil {
				return nil, err
			}
		default:
			x.failGroup(local.groupIndex, "merge on %s: %v", x.config.NodeName(x.self), err)
		}
	}
	return peerDigests, nil
}

// queueWanted queues the current state of the local objects that the peer wants. wanted holds indexes
// into local.objects, and peerDigests is the result of mergeReceived.
func (x *exchange) queueWanted(local *leafRange, wanted []int, peerDigests map[ring.Key]uint64) error {
	for _, i := range wanted {
		if err := x.queueCurrentState(local.objects[i].key, local.groupIndex, peerDigests); err != nil {
			return err
		}
	}
	return nil
}

// queueCurrentState is queueWanted for one key. It sends a large object at once.
func (x *exchange) queueCurrentState(key ring.Key, groupIndex int, peerDigests map[ring.Key]uint64) error {
	size := x.config.Store.ReadSize(key)
	release, err := x.sendMemory.reserve(x.ctx, size)
	if err != nil {
		return err
	}
	defer release()
	if size >= maxMessageBytes {
		x.resumeWork()
	}

	object, digest, err := x.config.Store.Get(key)
	if err != nil {
		x.failGroup(groupIndex, "read on %s: %v", x.config.NodeName(x.self), err)
		return nil
	}
	if object == nil {
		return nil // garbage collected since the leaf was read
	}
	if peerDigest, ok := peerDigests[key]; ok && peerDigest == digest {
		return nil // the peer's state was newer, and has just replaced the local one
	}

	err = x.queuePush(pushEntry{n: x.groups[groupIndex].N, key: key, object: object, digest: digest, groupIndex: groupIndex})
	if err != nil || size < maxMessageBytes {
		return err
	}
	return x.sendPush()
}

// queuePush adds an object to the next push request.
func (x *exchange) queuePush(entry pushEntry) error {
	if err := x.reservePushBytes(objectSize(entry.key, entry.object) + objectOverhead); err != nil {
		return err
	}
	x.addPending(entry.groupIndex)
	x.push.objects = append(x.push.objects, entry)
	return nil
}

// queueCollectedRemoval adds to the next push request an instruction to remove a garbage collected
// object.
func (x *exchange) queueCollectedRemoval(entry pushEntry) error {
	if err := x.reservePushBytes(objectSize(entry.key, nil) + forgetOverhead); err != nil {
		return err
	}
	x.addPending(entry.groupIndex)
	x.push.forget = append(x.push.forget, entry)
	return nil
}

// reservePushBytes accounts for a new entry in the next push request. If the entry does not fit, the
// queued request is sent first. An entry above the size limit therefore gets a request of its own.
func (x *exchange) reservePushBytes(size int) error {
	if x.pushBytes > 0 && x.pushBytes+size > maxMessageBytes {
		if err := x.sendPush(); err != nil {
			return err
		}
	}
	x.pushBytes += size
	return nil
}

// sendPush sends the queued push request, and records the outcome of each entry.
func (x *exchange) sendPush() error {
	request := x.push
	x.push = pushRequest{}
	x.pushBytes = 0

	var err error
	request.objects, err = x.offerIfRemoved(request.objects)
	if err != nil || len(request.objects)+len(request.forget) == 0 {
		return err
	}
	response, err := callPeer(x, pushMethod, request)
	if err != nil {
		return err
	}

	peerName := x.config.NodeName(x.peer)
	for i, entry := range request.objects {
		switch response.objects[i] {
		case pushApplied:
			x.progress.Sent++
		case pushCollected:
			x.handleCollectedByPeer(entry)
		default:
			x.failGroup(entry.groupIndex, "merge on %s: %s", peerName, response.firstError)
		}
		x.finishPending(entry.groupIndex)
	}
	for i, entry := range request.forget {
		switch response.forget[i] {
		case pushApplied:
		case pushChanged:
			x.failGroup(entry.groupIndex, "a garbage collected object was concurrently written on %s", peerName)
		default:
			x.failGroup(entry.groupIndex, "remove garbage collected object on %s: %s", peerName, response.firstError)
		}
		x.finishPending(entry.groupIndex)
	}
	return nil
}

// handleCollectedByPeer removes a local object that the peer has rejected as garbage collected.
func (x *exchange) handleCollectedByPeer(entry pushEntry) {
	x.counters.alreadyCollected.Add(1)
	peerName := x.config.NodeName(x.peer)

	removed, err := x.config.Store.RemoveIfUnchanged(entry.key, entry.digest)
	switch {
	case err != nil:
		x.failGroup(entry.groupIndex, "remove an object that %s has garbage collected: %v", peerName, err)
	case !removed:
		x.failGroup(entry.groupIndex, "an object that %s has garbage collected was concurrently written", peerName)
	}
}
