package txn

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

const (
	// recycleInterval is the shortest time between two reads of the holds, which many slots thus share.
	recycleInterval = 20 * time.Millisecond

	// replaceInterval is that time during a backup. It makes the bursts of new slots larger.
	replaceInterval = 100 * time.Millisecond

	// maxUsedSlots limits the slots that wait for such a read. The sweeper deletes any others.
	maxUsedSlots = 4096

	// maxConcurrentCreations limits the writes that replace slots during a backup.
	maxConcurrentCreations = 64
)

// recycle offers a slot for reuse, once no backup needs its record. All its writes must have been released.
func (m *Manager) recycle(decided *slot) {
	if len(decided.writes) == 0 {
		m.freeSlots.add(decided.next)
		return
	}
	select {
	case m.usedSlots <- decided.next:
	default:
	}
}

// recycleLoop frees or replaces the used slots until ctx ends.
func (m *Manager) recycleLoop(ctx context.Context) {
	for {
		var used []register.TxnID
		select {
		case id := <-m.usedSlots:
			used = append(used, id)
		case <-ctx.Done():
			return
		}
		for range len(m.usedSlots) {
			used = append(used, <-m.usedSlots)
		}

		rest := m.freeOrReplace(ctx, used)
		if pacing.Sleep(ctx, rest) != nil {
			return
		}
	}
}

// freeOrReplace frees slots unless there is a hold. Otherwise it leaves them to the sweeper, and creates as many new
// ones. That costs less in a burst, and keeps a round trip out of each transaction. It returns the time until
// the next call.
func (m *Manager) freeOrReplace(ctx context.Context, used []register.TxnID) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, maxSlotIdleTime/2)
	defer cancel()
	holds, _, err := m.readHolds(ctx)
	if err != nil {
		return recycleInterval // transactions create their own slots, and report the cause if that fails too
	}
	if len(holds) == 0 {
		for _, id := range used {
			m.freeSlots.add(id)
		}
		return recycleInterval
	}

	var creations sync.WaitGroup
	defer creations.Wait()
	for share := range slices.Chunk(used, 1+len(used)/maxConcurrentCreations) {
		creations.Go(func() {
			for _, id := range share {
				if created, e := m.createSlot(ctx, id.N); e == nil {
					m.freeSlots.add(created)
				}
			}
		})
	}
	return replaceInterval
}

// maxSlotIdleTime is how long a free slot is kept for reuse. An older one might be swept during the attempt,
// which would abort it.
const maxSlotIdleTime = sweepInterval / 2

// freeSlots holds the slots that this node may reuse, which saves a round and a tombstone for each
// transaction. The zero value is ready to use. It is safe for concurrent use.
type freeSlots struct {
	mu  sync.Mutex
	byN [ring.MaxReplicas + 1][]freeSlot // the most recently used one is last
}

type freeSlot struct {
	id      register.TxnID
	freedAt time.Time
}

// add offers a slot for reuse. Nobody may need its record any more.
func (f *freeSlots) add(id register.TxnID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.byN[id.N] = append(f.byN[id.N], freeSlot{id: id, freedAt: time.Now()})
}

func (f *freeSlots) take(n int) (id register.TxnID, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	slots := f.byN[n]
	last := len(slots) - 1
	if last < 0 || time.Since(slots[last].freedAt) > maxSlotIdleTime {
		f.byN[n] = nil
		return register.TxnID{}, false
	}
	f.byN[n] = slots[:last]
	return slots[last].id, true
}
