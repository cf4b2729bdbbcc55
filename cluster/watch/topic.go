package watch

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/ring"
)

// coverageCheckInterval is how often a topic confirms that enough owners are reachable.
const coverageCheckInterval = time.Second

// prefixPruneInterval is how often a topic forgets the prefixes that have no watchers. That is not done
// at once, because clients that long-poll a key leave and return all the time, and each new prefix
// costs a poll of every member.
const prefixPruneInterval = time.Minute

// topicKey identifies a topic. Watchers with different scopes start, become isolated and are reset at
// different times, so they cannot share one.
type topicKey struct {
	bucket string
	scope  OwnerScope
}

// dataVersion changes when data may disappear without any store reporting it: in a forced failover, and
// when the bucket is dropped. Watchers are then reset.
type dataVersion struct {
	epoch    ring.Epoch
	bucketID string
}

// topic is the state of a bucket that is watched on this node. Hub.mu guards it.
type topic struct {
	dataVersion dataVersion                // of the data that the watchers have read
	ringVersion uint64                     // the last one for which the feeds were woken
	log         *changeLog                 // the changes of all nodes, for watchers that resume from a token
	cursors     map[ring.NodeID]*logCursor // the position in the change log of each node

	started     chan struct{} // closed once enough owners have responded
	lastCovered time.Time     // when enough owners were last known to be reachable
	lastUsed    time.Time     // when a watcher last left

	watchers      map[*Watcher]struct{}
	byFilter      map[keyFilter]map[*Watcher]struct{} // the same watchers
	prefixLengths map[int]int                         // the number of prefixes in byFilter, by length

	prefixes prefixSet // selects at least the keys of all watchers; sent with each poll
	prunedAt time.Time // when prefixes was last pruned

	tails    map[ring.NodeID]*tail // of the durable logs, if the bucket has them
	tailsKey tailsKey
}

// keyFilter selects one key, or all keys with a prefix.
type keyFilter struct {
	key      string
	isPrefix bool
}

// logCursor is how far a topic has read the change log of one node.
type logCursor struct {
	logID    uint64    // 0 until the node has responded
	next     uint64    // the first sequence number that has not been received
	polledAt time.Time // the last response reflects the log at this time or later; at first, when polling began
	heardAt  time.Time // when the last response arrived; at first, when polling began
	lastGap  time.Time // changes up to this time may have been missed

	// layout is the ring under which the member's log was last read to its end, or under which polling
	// began. It is nil for a former member that is no longer polled.
	layout *ring.Layout
}

// advance moves the cursor past a response that was read from the log at readAt or later.
func (c *logCursor) advance(changes *bucketChanges, readAt time.Time) {
	c.logID = changes.logID
	c.next = changes.next
	c.polledAt = readAt
	c.heardAt = time.Now()
	if !changes.complete {
		c.lastGap = time.Now()
	}
}

func newTopic() *topic {
	return &topic{
		log:           newChangeLog(),
		cursors:       map[ring.NodeID]*logCursor{},
		started:       make(chan struct{}),
		watchers:      map[*Watcher]struct{}{},
		byFilter:      map[keyFilter]map[*Watcher]struct{}{},
		prefixLengths: map[int]int{},
		prunedAt:      time.Now(),
	}
}

func (t *topic) isStarted() bool {
	select {
	case <-t.started:
		return true
	default:
		return false
	}
}

// tryStart releases the waiting watchers if enough owners have responded, and are thus logging changes.
func (t *topic) tryStart(sets readSets) {
	hasResponded := func(node ring.NodeID) bool {
		cursor := t.cursors[node]
		return cursor != nil && cursor.logID != 0
	}
	if !sets.hasCoverage(hasResponded) {
		return
	}

	for _, cursor := range t.cursors {
		cursor.lastGap = time.Time{} // no watcher has missed anything yet
	}
	t.dataVersion = sets.dataVersion()
	t.lastCovered = time.Now()
	close(t.started)
}

// updateCoverage updates lastCovered if enough owners have responded recently.
func (t *topic) updateCoverage(sets readSets, now time.Time) {
	if !t.isStarted() || now.Sub(t.lastCovered) < coverageCheckInterval {
		return
	}
	isReachable := func(node ring.NodeID) bool {
		cursor := t.cursors[node]
		return cursor != nil && now.Sub(cursor.heardAt) < silenceTimeout
	}
	if sets.hasCoverage(isReachable) {
		t.lastCovered = now
	}
}

// prunePrefixes drops the prefixes that select no watched key, if that is due.
func (t *topic) prunePrefixes(now time.Time) {
	if now.Sub(t.prunedAt) < prefixPruneInterval {
		return
	}
	t.prunedAt = now
	t.prefixes = slices.DeleteFunc(slices.Clone(t.prefixes), func(prefix string) bool {
		for filter := range t.byFilter {
			if strings.HasPrefix(filter.key, prefix) {
				return false
			}
		}
		return true
	})
}

// othersCoverGap reports whether other nodes report the changes that one node has lost from its log
// after gapStart. That holds if, in every read set with that node, enough other owners have had no gap
// since then.
func (t *topic) othersCoverGap(sets readSets, gapNode ring.NodeID, gapStart time.Time) bool {
	hadNoGap := func(node ring.NodeID) bool {
		cursor := t.cursors[node]
		return node != gapNode && cursor != nil && !cursor.lastGap.After(gapStart)
	}
	return sets.all(func(owners []ring.NodeID) bool {
		return !slices.Contains(owners, gapNode) || intersectsEveryMajority(owners, hadNoGap)
	})
}

// publish logs a changed key, and notifies the watchers of that key and of its prefixes.
func (t *topic) publish(key string, maxLogSize int) {
	t.log.add(key, maxLogSize)
	for watcher := range t.byFilter[keyFilter{key: key}] {
		watcher.enqueue(key)
	}
	for length := range t.prefixLengths {
		if length > len(key) {
			continue
		}
		for watcher := range t.byFilter[keyFilter{key: key[:length], isPrefix: true}] {
			watcher.enqueue(key)
		}
	}
}

// reset resets all watchers, and invalidates all resume tokens.
func (t *topic) reset() {
	t.log = newChangeLog()
	for watcher := range t.watchers {
		watcher.reset()
	}
}

// currentToken returns the current end of the topic's log as LOGID-SEQUENCE, both in base 36.
func (t *topic) currentToken() string {
	return strconv.FormatUint(t.log.id, 36) + "-" + strconv.FormatUint(t.log.nextSequence(), 36)
}

// changesSince returns the keys that have changed since a token. complete is false if the token is
// malformed, is from another log, or is too old.
func (t *topic) changesSince(token string) (keys []string, complete bool) {
	idText, fromText, _ := strings.Cut(token, "-")
	logID, idErr := strconv.ParseUint(idText, 36, 64)
	from, fromErr := strconv.ParseUint(fromText, 36, 64)
	if idErr != nil || fromErr != nil {
		return nil, false
	}
	keys, _, complete = t.log.read(logID, from, maxLogBytes)
	return keys, complete
}

func (t *topic) addWatcher(watcher *Watcher) {
	filter := watcher.filter
	if t.byFilter[filter] == nil {
		t.byFilter[filter] = map[*Watcher]struct{}{}
		if filter.isPrefix {
			t.prefixLengths[len(filter.key)]++
		}
	}
	t.byFilter[filter][watcher] = struct{}{}
	t.watchers[watcher] = struct{}{}
}

func (t *topic) removeWatcher(watcher *Watcher) {
	filter := watcher.filter
	delete(t.watchers, watcher)
	delete(t.byFilter[filter], watcher)
	t.lastUsed = time.Now()
	if len(t.byFilter[filter]) > 0 {
		return
	}

	delete(t.byFilter, filter)
	if filter.isPrefix {
		for _, shared := range t.tails {
			shared.forget(filter.key)
		}
		length := len(filter.key)
		t.prefixLengths[length]--
		if t.prefixLengths[length] == 0 {
			delete(t.prefixLengths, length)
		}
	}
}

// wakeFeedsOnNewRing makes idle feeds follow a ring change at once. They must read the rest of a former
// member's log before it is shut down, or that log counts as lost.
func (t *topic) wakeFeedsOnNewRing(layout *ring.Layout) {
	if layout == nil || layout.Version() == t.ringVersion {
		return
	}
	t.ringVersion = layout.Version()
	if t.tails == nil {
		return // the bucket has no feeds
	}
	for watcher := range t.watchers {
		watcher.Changed.Notify()
	}
}
