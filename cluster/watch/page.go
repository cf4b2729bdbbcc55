package watch

import (
	"cmp"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// Page is a set of changed keys from a Feed. The caller reads the keys from NextKeys, reports each to
// RecordRead, and calls Finish. A cursor passes an entry only when its keys were delivered from reads that
// included the entry's node. Page is not safe for concurrent use.
type Page struct {
	// Reset, unless it is "", says why the client must read all keys again. Only Token may be called then.
	Reset api.ResetReason

	feed   *Feed
	sets   readSets
	logs   map[ring.NodeID]*nodePage // of the nodes that have responded
	keys   []*ChangedKey             // ordered by their first stamps
	byName map[string]*ChangedKey

	foundTrimmed bool // unread entries were trimmed
	foundLoss    bool // a log was lost since the previous page
	lacksLog     bool // a node has not responded
}

// ChangedKey is a key of a page.
type ChangedKey struct {
	Name      string
	Reporters []ring.NodeID // the nodes that have logged it, which its read must include

	stamp   uint64
	wasRead bool
}

// nodePage is the part of a page that comes from one node. Its entries are removed as they are delivered.
type nodePage struct {
	logPage
	node      ring.NodeID
	cursor    *cursor
	lacksData bool // the log has a gap, and its node is still recovering
}

// newPage counts the lost logs, and collects the keys of the others.
func (f *Feed) newPage(sets readSets, responses map[uint64]*nodePage) *Page {
	p := &Page{feed: f, sets: sets, logs: map[ring.NodeID]*nodePage{}, byName: map[string]*ChangedKey{}}
	p.dropDeadMembers(responses)

	cut := uint64(endOfLog)
	for i := range f.cursors {
		c := &f.cursors[i]
		if f.skips(c) {
			continue
		}
		log := responses[c.node]
		if log == nil { // the cursor waits for its node
			c.markIncluded()
			p.lacksLog = true
			continue
		}
		p.addLog(c, log)
		if log.canContinue() {
			cut = min(cut, log.To)
		}
	}

	for _, log := range p.logs {
		// Long logs are cut at one stamp, so that the owners' entries for a write fall into the same page.
		if log.canContinue() {
			log.cutAt(cut)
		}
		log.cursor.clearStalled()
		p.addKeys(log)
	}
	slices.SortStableFunc(p.keys, func(a, b *ChangedKey) int { return cmp.Compare(a.stamp, b.stamp) })
	return p
}

// dropDeadMembers removes the cursors of former members that are no longer alive. Their logs are lost.
func (p *Page) dropDeadMembers(responses map[uint64]*nodePage) {
	p.feed.cursors = slices.DeleteFunc(p.feed.cursors, func(c cursor) bool {
		_, isLive := responses[c.node]
		isGone := c.hasLeft() && !isLive
		if isGone {
			p.feed.lostFormerMembers++
			p.foundLoss = true
		}
		return isGone
	})
}

// addLog adds a node's response, and checks that it continues where the cursor is.
func (p *Page) addLog(c *cursor, log *nodePage) {
	hasGap := log.From != c.stamp || log.Generation != c.generation
	// A gap in a remote log is no loss: those writes also reach the logs of the consumer's first region.
	if hasGap && !c.isRemote() {
		c.markLost()
		p.foundLoss = true
		p.foundTrimmed = p.foundTrimmed || log.From > c.stamp
	}
	if hasGap {
		c.names = 0
	}
	if len(log.Changes) > 0 {
		first := &log.Changes[0]
		first.Names = first.Names[min(c.names, uint64(len(first.Names))):]
	}
	c.markIncluded()
	c.generation = log.Generation
	c.stamp = log.From
	c.isUnchecked = false
	log.cursor = c
	log.lacksData = c.isLost && log.Recovering
	p.logs[log.node] = log
}

// canContinue reports whether the log has further entries, and is not stalled before them.
func (l *nodePage) canContinue() bool { return l.More && !l.cursor.isStalled }

// cutAt removes the entries after a stamp. The page then ends with an entry of its own log, as Feed.readLog expects.
func (l *nodePage) cutAt(stamp uint64) {
	count := l.countUpTo(stamp)
	if count == len(l.Changes) {
		return
	}
	l.Changes = l.Changes[:count]
	l.To = l.From
	if count > 0 {
		l.To = l.Changes[count-1].Stamp
	}
}

func (p *Page) addKeys(log *nodePage) {
	for _, change := range log.Changes {
		for _, name := range change.Names {
			key := p.byName[name]
			if key == nil {
				key = &ChangedKey{Name: name, stamp: change.Stamp}
				p.byName[name] = key
				p.keys = append(p.keys, key)
			}
			key.stamp = min(key.stamp, change.Stamp)
			if !slices.Contains(key.Reporters, log.node) {
				key.Reporters = append(key.Reporters, log.node)
			}
		}
	}
}

// NextKeys returns up to limit of the oldest keys that are still to be read. It also discards
// finished keys, and removes stalled nodes from Reporters.
func (p *Page) NextKeys(limit int) (keys []*ChangedKey) {
	for _, key := range p.keys {
		key.Reporters = slices.DeleteFunc(key.Reporters, func(node ring.NodeID) bool { return p.logs[node].cursor.isStalled })
		switch {
		case len(keys) == limit:
			return keys
		case !key.wasRead && len(key.Reporters) > 0:
			keys = append(keys, key)
		case len(keys) == 0:
			p.keys = p.keys[1:]
		}
	}
	return keys
}

// RecordRead records that a key was sent, from a read that has included all its reporters except omitted.
// Their logs stall before the key, and are tried again by the next page. If the read has failed, all
// reporters count as omitted.
func (p *Page) RecordRead(key *ChangedKey, omitted []ring.NodeID) {
	for _, node := range omitted {
		p.advanceLog(p.logs[node])
		p.logs[node].cursor.markStalled()
	}
	key.wasRead = true
}

// advanceLog moves the cursor of a log past the entries whose keys have been delivered.
func (p *Page) advanceLog(log *nodePage) {
	if log.cursor.isStalled {
		return
	}
	isPending := func(name string) bool { return !p.byName[name].wasRead }
	for len(log.Changes) > 0 {
		first := &log.Changes[0]
		if passed := slices.IndexFunc(first.Names, isPending); passed >= 0 {
			first.Names = first.Names[passed:]
			log.cursor.names += uint64(passed)
			return
		}
		log.cursor.stamp = first.Stamp
		log.cursor.names = 0
		log.Changes = log.Changes[1:]
	}
	log.cursor.stamp = log.To
}

// Advance moves all cursors past the keys that have been delivered so far.
func (p *Page) Advance() {
	for _, log := range p.logs {
		p.advanceLog(log)
	}
}

// Token returns the position of the cursors. Within a page, call Advance first.
func (p *Page) Token() string { return p.feed.token() }

// Progress says how far a feed is after a page.
type Progress int

// The values of Progress.
const (
	CaughtUp Progress = iota // enough logs were read to their ends to cover every write at quorum
	Behind                   // the next page has more changes, or makes up for a lost log
	Blocked                  // too many logs or keys cannot be read now
)

// Finish ends a page for which NextKeys has no more keys, and returns the token. The page must not
// be used afterwards.
func (p *Page) Finish() (token string, progress Progress) {
	p.Advance()
	summary := p.summarize() // first, because dropping cursors invalidates nodePage.cursor
	p.feed.dropDrainedMembers(summary.isAtEnd)
	if p.canClearLosses(summary) {
		p.feed.clearLosses(p.sets)
	}
	return p.Token(), p.progress(summary)
}

// pageSummary says how far a page has read the logs.
type pageSummary struct {
	isAtEnd      map[uint64]bool // by cursor.node: the log was delivered to its end
	isComplete   bool            // that is true of all logs that the feed reads
	hasMore      bool            // a log that is not stalled has further entries
	isRecovering bool            // a node that has responded is still recovering
}

func (p *Page) summarize() pageSummary {
	summary := pageSummary{isAtEnd: map[uint64]bool{}, isComplete: !p.lacksLog}
	for _, log := range p.logs {
		isAtEnd := !log.More && !log.cursor.isStalled
		summary.isAtEnd[log.cursor.node] = isAtEnd
		summary.isComplete = summary.isComplete && isAtEnd
		summary.hasMore = summary.hasMore || log.canContinue()
		summary.isRecovering = summary.isRecovering || log.Recovering
	}
	return summary
}

// canClearLosses reports whether the other logs have delivered all that the lost ones had.
func (p *Page) canClearLosses(summary pageSummary) bool {
	isSettled := p.sets.layout.Phase() == ring.Stable && !summary.isRecovering
	return isSettled && summary.isComplete && !p.foundLoss
}

func (p *Page) progress(summary pageSummary) Progress {
	isReporting := func(node ring.NodeID) bool { return summary.isAtEnd[hashOf(node)] && !p.logs[node].lacksData }
	switch {
	case summary.hasMore:
		return Behind
	case summary.isComplete && p.foundLoss:
		// Only the next page can clear the loss, and a consumer that has caught up may not poll
		// before another loss.
		return Behind
	case summary.isComplete:
		return CaughtUp
	case p.feed.needsFormerMember(summary.isAtEnd), !p.sets.hasCoverage(isReporting):
		return Blocked
	}
	return CaughtUp
}

// needsFormerMember reports whether a write may exist only in lost or unread logs, including that of
// a former member. Coverage cannot be checked then, because that member's partitions are unknown.
func (p *position) needsFormerMember(isAtEnd map[uint64]bool) bool {
	missing := p.lostFormerMembers
	for _, c := range p.cursors {
		if !p.skips(&c) && (c.isLost || !isAtEnd[c.node]) {
			missing++
		}
	}
	return missing > p.maxLostLogs && slices.ContainsFunc(p.cursors, func(c cursor) bool { return c.hasLeft() })
}
