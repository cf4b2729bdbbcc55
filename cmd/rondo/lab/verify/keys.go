package verify

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"unique"
)

// maxElements is how many elements are added to one set, which keeps values small.
const maxElements = 40

// key is a key in use.
type key struct {
	name      string
	bucket    *bucket
	isSet     bool         // the value is a set of elements
	isCounter bool         // the value is a counter that lists its increments
	adds      atomic.Int32 // elements or increments that were added or reserved

	// For the workload Linearizable.
	clients atomic.Int32 // clients that are using the key now
	left    atomic.Int32 // operations until the key is retired

	// For the workloads with transactions.
	keySet   *keySet
	lastRead atomic.Pointer[keyVersion] // by any client; conditions refer to it

	mu   sync.Mutex
	last []string // elements of the last read, shared with the next one if they are equal
}

// reserveAdd reserves room for one more element or increment, and reports whether there was any.
func (k *key) reserveAdd() bool { return k.adds.Add(1) <= maxElements }

// internElements returns the elements sorted and without duplicates. Equal results share their memory.
func (k *key) internElements(elements []string) []string {
	slices.Sort(elements)
	elements = slices.Compact(elements)
	k.mu.Lock()
	defer k.mu.Unlock()
	if !slices.Equal(elements, k.last) {
		for i, e := range elements {
			elements[i] = unique.Make(e).Value()
		}
		k.last = slices.Clip(elements)
	}
	return k.last
}

// growth is how many operations each generation of keys gets, compared to the one before.
const growth = 1.1

// keyPool holds the keys of one workload. It replaces them with a new generation after a number of
// operations, which grows each time. Linearizable keys and key sets are replaced one by one instead.
type keyPool struct {
	workload Workload
	plan     workloadSpec
	bucket   *bucket
	prefix   string
	size     int

	mu          sync.Mutex
	generation  int
	budget      float64   // operations for this generation
	left        float64   // of those, not used yet
	current     []*key    // nil = not picked yet
	currentSets []*keySet // replaces current in the workloads with transactions
	picked      []*key    // of all generations
}

func newKeyPool(w Workload, in *bucket, run string, size int) *keyPool {
	plan := plans[w]
	p := &keyPool{
		workload: w,
		plan:     plan,
		bucket:   in,
		prefix:   run + "-" + string(w) + "-",
		size:     size * max(plan.keys, 1),
		budget:   float64(plan.ops * size),
	}
	p.left = p.budget
	p.current = make([]*key, p.size)
	p.currentSets = make([]*keySet, max(size/keySetSize, 1))
	return p
}

// pick returns a random key. Low numbers are more likely.
func (p *keyPool) pick(random *rand.Rand) *key {
	i := min(random.IntN(p.size), random.IntN(p.size))
	p.mu.Lock()
	defer p.mu.Unlock()
	p.left--
	if p.left < 0 {
		p.generation++
		p.budget *= growth
		p.left = p.budget
		p.current = make([]*key, p.size)
	}
	if k := p.current[i]; k == nil || p.workload == Linearizable && k.left.Add(-1) < 0 {
		number := i
		if p.workload == Linearizable {
			number = len(p.picked)
		}
		p.current[i] = &key{
			name:      p.groupPrefix() + fmt.Sprintf("%03d", number),
			bucket:    p.bucket,
			isSet:     p.workload == SetAdd,
			isCounter: p.workload == Counters || p.workload == Linearizable,
		}
		p.current[i].left.Store(linearOps)
		p.picked = append(p.picked, p.current[i])
	}
	return p.current[i]
}

// groupPrefix returns the common prefix of the current keys. The caller holds mu.
func (p *keyPool) groupPrefix() string { return fmt.Sprintf("%s%d/", p.prefix, p.generation) }

// currentKeys returns the keys that are in use, in order of their names, and their group.
func (p *keyPool) currentKeys() (group string, keys []*key) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.groupPrefix(), slices.DeleteFunc(slices.Clone(p.current), func(k *key) bool {
		return k == nil
	})
}

// allPickedKeys returns all keys that were ever picked.
func (p *keyPool) allPickedKeys() []*key {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.picked)
}
