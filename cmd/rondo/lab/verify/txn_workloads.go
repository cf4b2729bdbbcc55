package verify

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// Limits for each key set, which keep its values small and its check fast.
const (
	keySetSize  = 4
	keySetOps   = 200 // operations that are served
	mixedAtOnce = 4   // clients of the workload Mixed
	// mixedUnknownCost is how many operations a write of Mixed counts as if its outcome is unknown.
	mixedUnknownCost = keySetOps / 2
)

// keySet holds the keys that transactions use together. No transaction spans two sets, so each set is
// checked separately.
type keySet struct {
	name    string // the prefix of its keys
	keys    []*key
	clients atomic.Int32 // clients of Mixed that are using the set now
	used    atomic.Int32 // the set is replaced when this reaches keySetOps
}

// pickSet returns one of the pool's current key sets.
func (p *keyPool) pickSet(random *rand.Rand) *keySet {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := random.IntN(len(p.currentSets))
	if set := p.currentSets[i]; set != nil && set.used.Load() < keySetOps {
		return set
	}
	set := &keySet{name: fmt.Sprintf("%s%d/", p.prefix, len(p.picked)/keySetSize)}
	for n := range keySetSize {
		k := &key{name: fmt.Sprint(set.name, "k", n), bucket: p.bucket, keySet: set}
		k.lastRead.Store(&keyVersion{context: check.EmptyContext})
		set.keys = append(set.keys, k)
	}
	p.currentSets[i] = set
	p.picked = append(p.picked, set.keys...)
	return set
}

// pickKeys returns count different keys, in random order.
func (s *keySet) pickKeys(random *rand.Rand, count int) (keys []*key) {
	for _, i := range random.Perm(len(s.keys))[:count] {
		keys = append(keys, s.keys[i])
	}
	return keys
}

// bankStep transfers an amount between two accounts, or reads all of them. Single-key requests read an
// account, or add an entry without an amount, which a concurrent transfer must not overwrite.
func (w *worker) bankStep(p *keyPool) {
	set := p.pickSet(w.random)
	accounts := set.pickKeys(w.random, 2)
	name := w.nextValue()
	switch n := w.random.IntN(100); {
	case n < 30:
		w.transact("", readSteps(set.keys...))
	case n < 45:
		w.transact("", readSteps(accounts[0]))
	case n < 55:
		w.transact(name, []txnStep{addStep(accounts[0], name, 0)})
	default:
		amount := 1 + w.random.IntN(1000)
		w.transact(name, []txnStep{addStep(accounts[0], name, -amount), addStep(accounts[1], name, amount)})
	}
}

// appendStep reads up to three lists, and appends to some of them on the condition that none has
// changed. The lists that it only checks expose write skew.
func (w *worker) appendStep(p *keyPool) {
	lists := p.pickSet(w.random).pickKeys(w.random, 1+w.random.IntN(3))
	if w.transact("", readSteps(lists...)) != check.OK {
		return
	}
	name := w.nextValue()
	steps := readSteps(lists...)
	for i := range steps {
		step := &steps[i]
		step.condition = step.key.lastRead.Load()
		if i == 0 || w.chance(50) {
			step.kind = check.Put
			step.appends = true
			step.body = encodeList(append(slices.Clone(step.condition.list), name))
		}
	}
	w.transact(name, steps)
}

// mixedTxnStep reads, checks, overwrites, patches and deletes up to three keys.
func (w *worker) mixedTxnStep(p *keyPool) {
	set := p.pickSet(w.random)
	defer set.clients.Add(-1)
	if set.clients.Add(1) > mixedAtOnce {
		w.refused = true
		return
	}
	name := w.nextValue()
	steps := readSteps(set.pickKeys(w.random, 1+w.random.IntN(3))...)
	for i := range steps {
		step := &steps[i]
		switch n := w.random.IntN(100); {
		case n < 20:
			*step = addStep(step.key, name, 0)
		case n < 35:
			step.kind = check.Put
			step.body = encodeList([]string{name})
		case n < 45:
			step.kind = check.Delete
		}
		isSingleRead := len(steps) == 1 && !step.isWrite()
		if !isSingleRead && w.chance(20) {
			step.condition = step.key.lastRead.Load()
		}
	}
	if w.transact(name, steps) == check.Unknown && slices.ContainsFunc(steps, txnStep.isWrite) {
		set.used.Add(mixedUnknownCost)
	}
}
