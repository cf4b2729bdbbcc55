package watch

import (
	"context"
	"errors"
	"math"
	"sort"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/record"
)

const (
	// These limit the storage.ChangeCost of what a feed takes from all logs at once. Large pages have fewer
	// duplicates, but a feed holds its page until the client has received it, so a node has only a few.
	largePageBytes = 2 << 20
	smallPageBytes = 32 << 10
	maxLargePages  = 16

	// endOfLog is a stamp that no log reaches, so a query after it returns only where the log ends.
	endOfLog = math.MaxInt64

	logTimeout = 2 * time.Second

	// pauseAfterTimeout is how long a node that has timed out is not asked, so that it does not delay every
	// event. Its log waits.
	pauseAfterTimeout = 5 * time.Second
)

var readLogMethod = rpc.Method[logQuery, logPage]{ID: rpc.ReadChangeLog, Timeout: logTimeout}

type logQuery storage.ChangeQuery

func (m *logQuery) Wire(c *wire.Codec) {
	wire.Text(c, &m.Bucket)
	c.Fixed64(&m.LogID)
	wire.Text(c, &m.Prefix)
	c.Fixed64(&m.After)
	wire.Int(c, &m.MaxBytes, 1, largePageBytes)
}

type logPage storage.ChangePage

func (m *logPage) Wire(c *wire.Codec) {
	c.Bools(&m.More, &m.Recovering)
	c.Uvarint(&m.Generation)
	c.Uvarint(&m.LastExpiry)
	c.Fixed64(&m.From)
	c.Fixed64(&m.To)
	wire.List(c, &m.Changes, 3, func(change *record.Change) {
		c.Delta(&change.Stamp, m.From)
		change.Wire(c)
	})
}

// countUpTo returns how many of the page's entries have at most this stamp.
func (m *logPage) countUpTo(stamp uint64) int {
	return sort.Search(len(m.Changes), func(i int) bool { return m.Changes[i].Stamp > stamp })
}

// answer returns what the node would have responded to a query that starts within the page.
func (m *logPage) answer(query logQuery) logPage {
	page := storage.ChangePage{From: query.After, To: query.After, Generation: m.Generation, Recovering: m.Recovering, LastExpiry: m.LastExpiry}
	cost := 0
	for _, change := range m.Changes[m.countUpTo(query.After):] {
		if cost >= query.MaxBytes {
			page.More = true
			break
		}
		cost += page.Append(change, query.Prefix)
	}
	return logPage(page)
}

// tail holds the newest entries of one node's durable log, for all feeds of a topic. Feeds that have caught up
// thus share one request, whatever their prefixes are. It is safe for concurrent use.
type tail struct {
	mu      sync.Mutex
	page    logPage       // its entries are never modified
	cost    int           // of page; see storage.ChangeCost
	err     error         // of the last request
	validAt time.Time     // page and err serve feeds that need nothing later
	running chan struct{} // closed when the request in flight ends; nil if there is none
}

// tailsKey identifies the log and the members to which the tails of a topic belong.
type tailsKey struct{ logID, ringVersion uint64 }

// tailOf returns a topic's tail for a node, and the memory that all its tails may use, in bytes.
func (h *Hub) tailOf(t *topic, key tailsKey, node ring.NodeID) (_ *tail, maxBytes int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if t.tailsKey != key {
		t.tailsKey = key
		t.tails = map[ring.NodeID]*tail{}
	}
	if t.tails[node] == nil {
		t.tails[node] = &tail{page: logPage{More: true}}
	}
	return t.tails[node], min(largePageBytes/2, maxLogBytes/len(h.topics))
}

func (h *Hub) dropTails(t *topic) {
	h.mu.Lock()
	defer h.mu.Unlock()
	t.tails = nil
	t.tailsKey = tailsKey{}
}

// read returns the tail as of notBefore or later. If necessary, it calls fetch on another goroutine.
func (t *tail) read(ctx context.Context, notBefore time.Time, maxBytes int, fetch func(after uint64) (logPage, error)) (logPage, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// A request that is already in flight may be too early, but the one after it is not.
	for isFresh := false; !isFresh && !t.validAt.After(notBefore); {
		if t.running == nil {
			isFresh = true
			t.running = make(chan struct{})
			go t.refresh(t.page, maxBytes, fetch)
		}
		running := t.running
		t.mu.Unlock()
		select {
		case <-running:
		case <-ctx.Done():
		}
		t.mu.Lock()
		if ctx.Err() != nil {
			return logPage{}, ctx.Err()
		}
	}
	return t.page, t.err
}

func (t *tail) refresh(previous logPage, maxBytes int, fetch func(after uint64) (logPage, error)) {
	sentAt := time.Now()
	after := previous.To
	if previous.More { // the tail is new, or has fallen behind
		after = endOfLog
	}
	page, err := fetch(after)

	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.running)
	t.running = nil
	t.validAt = sentAt
	t.err = err
	if errors.Is(err, context.DeadlineExceeded) {
		t.validAt = time.Now().Add(pauseAfterTimeout)
	}
	if err != nil {
		return
	}

	cost := 0
	for _, change := range page.Changes {
		cost += storage.ChangeCost(change)
	}
	if page.From == after && page.Generation == previous.Generation {
		page.From = previous.From
		page.Changes = append(previous.Changes, page.Changes...)
		cost += t.cost
	}
	for cost > maxBytes {
		cost -= storage.ChangeCost(page.Changes[0])
		page.From = page.Changes[0].Stamp
		page.Changes = page.Changes[1:]
	}
	t.page = page
	t.cost = cost
}
