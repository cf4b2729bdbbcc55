package watch

import (
	"context"
	"errors"
	"math"
	"slices"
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

	// maxCatchUp is how long a tail keeps requesting further pages, while its feeds wait.
	maxCatchUp = time.Second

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

// hasStamp reports whether a tail's page shows that the log has had an entry with this stamp.
func (m *logPage) hasStamp(stamp uint64) bool {
	count := m.countUpTo(stamp)
	return stamp == m.From || stamp == m.To || count > 0 && m.Changes[count-1].Stamp == stamp
}

// answer returns what the node would have responded to a query that starts within the page.
func (m *logPage) answer(query logQuery) logPage {
	page := storage.ChangePage{From: query.After, To: query.After, Generation: m.Generation, Recovering: m.Recovering, LastExpiry: m.LastExpiry}
	cost := 0
	for _, change := range m.Changes[m.countUpTo(query.After):] {
		if cost >= query.MaxBytes {
			page.More = true
			return logPage(page)
		}
		cost += page.Append(change, query.Prefix)
	}
	page.To = m.To // a tail may have evicted all entries
	return logPage(page)
}

// tail holds the newest entries of one node's durable log, for all feeds of a topic. Feeds that have caught up
// thus share one request, whatever their prefixes are. It is safe for concurrent use.
type tail struct {
	mu          sync.Mutex
	page        logPage       // its entries are never modified
	cost        int           // of page; see storage.ChangeCost
	err         error         // of the last request
	validAt     time.Time     // start of the last completed refresh; page and err are current as of then
	pausedUntil time.Time     // zero unless the last request has timed out; see pauseAfterTimeout
	running     chan struct{} // closed when the refresh in flight ends; nil if there is none

	// completeAfter holds a stamp for the prefix of each feed: page has all entries with that prefix from
	// there to page.To. It stays behind page.From while only other keys are evicted, so that a quiet feed
	// need not scan those.
	completeAfter map[string]uint64
	prefixLengths []int // of the keys of completeAfter, and possibly of earlier ones
}

// tailLimits bounds the memory and the work of one tail.
type tailLimits struct {
	keptBytes int
	pageBytes int // of one request
	requests  int // of one refresh
}

// tailsKey identifies the log and the members to which the tails of a topic belong.
type tailsKey struct{ logID, ringVersion uint64 }

// tailOf returns a topic's tail for one of nodeCount nodes.
func (h *Hub) tailOf(t *topic, key tailsKey, node ring.NodeID, nodeCount int) (*tail, tailLimits) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if t.tailsKey != key {
		t.tailsKey = key
		t.tails = map[ring.NodeID]*tail{}
	}
	if t.tails[node] == nil {
		t.tails[node] = &tail{page: logPage{More: true}, completeAfter: map[string]uint64{}}
	}
	keptBytes := min(largePageBytes/2, maxLogBytes/len(h.topics))
	// To catch up, a tail may use the memory and the requests that its feeds would use without it.
	pageBytes := max(keptBytes, min(largePageBytes, len(t.watchers)*smallPageBytes))
	return t.tails[node], tailLimits{keptBytes: keptBytes / nodeCount, pageBytes: pageBytes / nodeCount, requests: len(t.watchers)}
}

func (h *Hub) dropTails(t *topic) {
	h.mu.Lock()
	defer h.mu.Unlock()
	t.tails = nil
	t.tailsKey = tailsKey{}
}

// read returns the tail as of notBefore or later. The page is complete only for the prefix. If necessary, read
// calls fetch on another goroutine.
func (t *tail) read(ctx context.Context, prefix string, notBefore time.Time, limits tailLimits, fetch func(after uint64) (logPage, error)) (logPage, error) {
	for {
		done, isNew := t.refreshIfStale(notBefore, limits, fetch)
		if done == nil {
			return t.snapshot(prefix)
		}
		select {
		case <-done:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return logPage{}, ctx.Err()
		}
		// A refresh that was already in flight may have begun too early, but a new one has not.
		if isNew {
			return t.snapshot(prefix)
		}
	}
}

// refreshIfStale returns nil if the tail can respond as of notBefore. Otherwise it starts a
// refresh, unless one is in flight, and returns a channel that is closed when the refresh ends.
func (t *tail) refreshIfStale(notBefore time.Time, limits tailLimits, fetch func(after uint64) (logPage, error)) (done <-chan struct{}, isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.validAt.After(notBefore) || t.pausedUntil.After(notBefore) {
		return nil, false
	}
	if t.running != nil {
		return t.running, false
	}

	after := t.page.To
	if t.page.More { // the tail is new, or has fallen behind
		after = endOfLog
	}
	t.running = make(chan struct{})
	go t.refresh(after, limits, fetch)
	return t.running, true
}

// snapshot starts tracking a prefix, and returns its page and the error of the last request.
func (t *tail) snapshot(prefix string) (logPage, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, isTracked := t.completeAfter[prefix]; !isTracked {
		t.completeAfter[prefix] = t.page.From
	}
	if !slices.Contains(t.prefixLengths, len(prefix)) {
		t.prefixLengths = append(t.prefixLengths, len(prefix))
	}
	page := t.page
	page.From = t.completeAfter[prefix]
	return page, t.err
}

// forget stops tracking a prefix.
func (t *tail) forget(prefix string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.completeAfter, prefix)
}

// refresh reads the log from a stamp to its end, or leaves page.More set if that exceeds limits.
func (t *tail) refresh(after uint64, limits tailLimits, fetch func(after uint64) (logPage, error)) {
	startedAt := time.Now()
	for requests := 1; ; requests++ {
		page, err := fetch(after)

		t.mu.Lock()
		if err == nil {
			t.extend(after, page)
		}
		t.evict(limits.keptBytes)
		mayContinue := len(t.completeAfter) > 0 && requests < limits.requests && time.Since(startedAt) < maxCatchUp
		if err != nil || !t.page.More || !mayContinue {
			t.endRefresh(startedAt, err)
			t.mu.Unlock()
			return
		}
		// Feeds that do not wait for this refresh still see a page that is complete as of validAt.
		t.page.More = false
		after = t.page.To
		t.mu.Unlock()
	}
}

// endRefresh records the result of a refresh, and wakes the waiting feeds. The caller holds mu.
func (t *tail) endRefresh(startedAt time.Time, err error) {
	close(t.running)
	t.running = nil
	t.validAt = startedAt
	t.err = err
	t.pausedUntil = time.Time{}
	if errors.Is(err, context.DeadlineExceeded) {
		t.pausedUntil = time.Now().Add(pauseAfterTimeout)
	}
}

// extend appends the page that was requested after a stamp. The caller holds mu.
func (t *tail) extend(after uint64, page logPage) {
	if page.From != after || page.Generation != t.page.Generation {
		clear(t.completeAfter) // the gap may have had any key
		t.prefixLengths = nil
		t.page = logPage{From: page.From}
		t.cost = 0
	}
	for _, change := range page.Changes {
		t.cost += storage.ChangeCost(change)
	}
	page.From = t.page.From
	page.Changes = append(t.page.Changes, page.Changes...)
	t.page = page
}

// evict drops the oldest entries beyond maxBytes. The caller holds mu.
func (t *tail) evict(maxBytes int) {
	isMostlyEvicted := t.cost > 2*maxBytes
	for t.cost > maxBytes {
		oldest := t.page.Changes[0]
		t.cost -= storage.ChangeCost(oldest)
		t.page.From = oldest.Stamp
		t.page.Changes = t.page.Changes[1:]
		for _, name := range oldest.Names {
			for _, length := range t.prefixLengths {
				prefix := name[:min(length, len(name))]
				if _, isTracked := t.completeAfter[prefix]; isTracked {
					t.completeAfter[prefix] = oldest.Stamp
				}
			}
		}
	}
	if isMostlyEvicted {
		t.page.Changes = slices.Clone(t.page.Changes) // the old array retains the evicted names
	}
}
