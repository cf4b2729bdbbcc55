package quorum

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// explainTimeout bounds how long Explain waits for the replicas.
	explainTimeout = 2 * time.Second

	// alwaysListedFallbacks is how many nodes after the owners in the preference list Explain lists even
	// if they hold no hint.
	alwaysListedFallbacks = 2
)

// Explanation shows where a key is placed, and what each of its replicas stores.
type Explanation struct {
	Partition  int
	Token      uint64
	Ring       uint64 // the ring version
	Bucket     request.Bucket
	Owners     int      // number of owners in all regions together
	Preference []string // node names in the order of the preference list, starting with the owners
	Replicas   []ReplicaState
}

// ReplicaState is what one node stores for a key.
type ReplicaState struct {
	api.ReplicaReceipt
	Found  bool
	Hint   bool // Object is a hint that the node holds as a fallback replica
	Object vclock.Object
	Digest uint64 // equal for two nodes if and only if their stored objects are

	size int // see message.ReadResult.Size
}

// Explain asks the replicas of a key what each of them stores, without repairing anything. It lists
// every owner and pending owner, and the next alwaysListedFallbacks nodes of the preference list.
// Nodes further down are listed only if they hold a hint. A replica that does not respond is part
// of the result, and not an error. memory is charged for large objects before they are read; nil means no limit.
func (c *Coordinator) Explain(ctx context.Context, key ring.Key, memory *budget.Grant) (Explanation, error) {
	if e := c.admitOperation(ctx, &c.listings); e != nil {
		e.Outcome = ""
		return Explanation{}, e
	}
	defer c.releaseAdmission(ctx, &c.listings)
	t, e := c.locateReplicas(key)
	if e != nil {
		e.Outcome = ""
		return Explanation{}, e
	}

	explanation := Explanation{Partition: t.partition, Token: t.key.Token, Ring: t.layout.Version(), Bucket: t.bucket, Owners: t.ownerCount}
	preference := t.layout.PreferenceList(t.partition)
	for _, id := range preference {
		explanation.Preference = append(explanation.Preference, t.nodeReceipt(id).Node)
	}

	// Append the possible fallback replicas to the target.
	firstFallback := len(t.replicas)
	alwaysListed := len(t.replicas)
	t.replicas = slices.Clone(t.replicas)
	for i, id := range preference[t.ownerCount:] {
		if len(t.replicas) >= firstFallback+ring.MaxReplicas || slices.Contains(t.replicas[:firstFallback], id) {
			continue
		}
		t.replicas = append(t.replicas, id)
		if i < alwaysListedFallbacks {
			alwaysListed++
		}
	}

	states := make([]ReplicaState, len(t.replicas))
	now := time.Now()
	var wg sync.WaitGroup
	for i, id := range t.replicas {
		state := &states[i]
		state.ReplicaReceipt = t.replicaReceipt(i)
		if i >= firstFallback {
			state.Role = receiptFallback
		}
		if i < alwaysListed || c.checkReachable(id, now) == nil {
			wg.Go(func() { c.explainReplica(ctx, &t, i, i < alwaysListed, state) })
		}
	}
	wg.Wait()

	var bytes int64
	for i := range states {
		bytes += int64(states[i].size)
	}
	waitCtx, cancel := c.withDeadline(ctx)
	defer cancel()
	if err := memory.Grow(waitCtx, bytes); err != nil {
		e := request.LimitError(err)
		e.Outcome = ""
		return Explanation{}, e
	}
	for i := range states {
		if states[i].size > 0 {
			wg.Go(func() { c.explainReplica(ctx, &t, i, i < alwaysListed, &states[i]) })
		}
	}
	wg.Wait()

	withHints := slices.DeleteFunc(states[alwaysListed:], func(s ReplicaState) bool { return !s.Hint })
	explanation.Replicas = states[:alwaysListed+len(withHints)]
	return explanation, nil
}

var errObjectHasGrown = errors.New("the object grew while it was being read: try again")

// explainReplica fills in the state of the node with the given index. If withLeftover is set, a fallback
// replica without hints reports the object that it still stores from an earlier ring. For a large
// object, the first call sets only the size.
func (c *Coordinator) explainReplica(ctx context.Context, t *target, i int, withLeftover bool, state *ReplicaState) {
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	start := time.Now()
	limit := sizeLimitFor(int64(state.size))
	var reply readReply
	if state.Role == receiptFallback {
		reply, state.Hint = c.explainFallback(ctx, t, i, limit, withLeftover)
	} else {
		reply = c.readReplica(ctx, t, i, message.ReadMode{Limit: limit})
	}
	if reply.Size > 0 && state.size == 0 {
		state.size = reply.Size
		return
	}
	if reply.Size > 0 {
		reply.err = errObjectHasGrown
	}
	state.MS = millis(time.Since(start))

	if reply.err == nil && len(reply.Object) > 0 {
		state.Object, reply.err = vclock.DecodeObject(reply.Object)
		if state.Object.IsDocument() {
			state.Object = c.VisibleObject(state.Object) // as a read from this replica alone would return it
		}
	}
	if reply.err != nil {
		state.Error = reply.err.Error()
		return
	}
	state.OK = true
	state.Found = !state.Object.Empty()
	state.Digest = reply.Digest
}

// explainFallback returns the hints that a fallback replica holds for the key. If it has none and
// withLeftover is set, it returns what the node still stores from an earlier ring.
func (c *Coordinator) explainFallback(ctx context.Context, t *target, i, limit int, withLeftover bool) (reply readReply, isHint bool) {
	req := replica.FallbackRequest{Key: t.key, Limit: limit}
	response, err := c.readFromFallback(ctx, t.replicas[i], t.layout.Version(), req)
	isHint = response.Found()
	if err == nil && !isHint && withLeftover {
		req.Leftover = true
		response, err = c.readFromFallback(ctx, t.replicas[i], t.layout.Version(), req)
	}
	return readReply{ReadResult: message.ReadResult{Object: response.Object, Digest: response.Digest, Size: response.Size}, err: err}, isHint
}

// readReplica reads the object from one replica, and waits for it until ctx ends.
func (c *Coordinator) readReplica(ctx context.Context, t *target, i int, mode message.ReadMode) readReply {
	replies := make(chan readReply, 1)
	deadline, _ := ctx.Deadline()
	if err := c.sendRead(t, i, mode, time.Now(), deadline, replies); err != nil {
		return readReply{err: err}
	}
	select {
	case reply := <-replies:
		return reply
	case <-ctx.Done():
		return readReply{err: errNoResponse}
	}
}
