package watch

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/record"
)

// tailTest is a hub on a single node, so no other log can hide a missed entry.
type tailTest struct {
	t   *testing.T
	hub *Hub

	entries    []record.Change // the stamps count from 1
	trimmed    uint64          // a stamp
	generation uint64
	latency    time.Duration
	requests   int
	scanned    int // entries
}

func withTail(t *testing.T, watchedBuckets int, test func(*testing.T, *tailTest)) {
	synctest.Test(t, func(t *testing.T) {
		h := newNodesOf(t, []ring.Member{{ID: a, Name: "a", Weight: 1}}).hub()
		defer h.Close()
		log := &tailTest{t: t, hub: h}
		h.config.Logs = &Logs{
			RPC:       rpc.NewMux(a, nil),
			Now:       time.Now,
			LiveNodes: func() []ring.NodeID { return []ring.NodeID{a} },
			Settings:  func(*ring.Layout) map[string]ring.ChangeLog { return map[string]ring.ChangeLog{"flags": {ID: 1}} },
			ReadLocal: log.read,
		}
		readLogMethod.Handle(h.config.Logs.RPC, h.config.Logs.serve)
		for i := range watchedBuckets - 1 {
			_, err := h.registerWatcher(topicKey{bucket: fmt.Sprint("other", i)}, keyFilter{}, "")
			require.NoError(t, err)
		}
		test(t, log)
	})
}

func (l *tailTest) read(query storage.ChangeQuery) (storage.ChangePage, error) {
	time.Sleep(l.latency)
	l.requests++
	from := max(l.trimmed, min(query.After, uint64(len(l.entries))))
	page := storage.ChangePage{From: from, To: from, Generation: l.generation}
	for cost := 0; cost < query.MaxBytes && page.To < uint64(len(l.entries)); l.scanned++ {
		cost += page.Append(l.entries[page.To], query.Prefix)
	}
	page.More = page.To < uint64(len(l.entries))
	return page, nil
}

func (l *tailTest) write(names ...string) {
	l.entries = append(l.entries, record.Change{Stamp: uint64(len(l.entries) + 1), Names: names})
}

// writeElsewhere logs about this many bytes under a prefix that no feed has.
func (l *tailTest) writeElsewhere(bytes int) {
	name := strings.Repeat("z", 2000)
	for range bytes / len(name) {
		l.write(name)
	}
}

// open returns feeds for the prefixes "0", "1" and so on, which have had their first reset.
func (l *tailTest) open(count int) (feeds []*Feed) {
	for i := range count {
		feeds = append(feeds, l.resume(fmt.Sprint(i), ""))
		require.Equal(l.t, api.ResetNoToken, l.next(feeds[i]).Reset)
	}
	return feeds
}

func (l *tailTest) resume(prefix, token string) *Feed {
	f, err := watchPrefix(l.t, l.hub, prefix, "").OpenFeed(l.t.Context(), token)
	require.NoError(l.t, err)
	return f
}

// next returns a page as of the previous instant, so that all feeds can share it until time passes.
func (l *tailTest) next(f *Feed) *Page {
	defer f.ReleasePage()
	page, err := f.Next(l.t.Context(), time.Now().Add(-time.Nanosecond))
	require.NoError(l.t, err)
	return page
}

// poll returns the keys of one page, which must reach the end of the log.
func (l *tailTest) poll(f *Feed) (names []string) {
	page := l.next(f)
	require.Empty(l.t, page.Reset)
	for _, key := range page.NextKeys(len(l.entries)) {
		names = append(names, key.Name)
		page.RecordRead(key, nil)
	}
	_, progress := page.Finish()
	require.Equal(l.t, CaughtUp, progress)
	require.EqualValues(l.t, len(l.entries), f.cursors[0].stamp)
	return names
}

func TestQuietFeedsShareOneScan(t *testing.T) {
	for _, buckets := range []int{1, MaxBuckets} {
		t.Run(fmt.Sprint(buckets, " buckets"), func(t *testing.T) {
			withTail(t, buckets, func(t *testing.T, log *tailTest) {
				feeds := log.open(100)
				for range 3 {
					log.requests = 0
					log.writeElsewhere(2 * maxLogBytes)
					log.write("0/key") // a rare event needs no scan either
					time.Sleep(time.Second)
					assert.Equal(t, []string{"0/key"}, log.poll(feeds[0]))
					for _, f := range feeds[1:] {
						assert.Empty(t, log.poll(f))
					}
					assert.Less(t, log.requests, 20)
				}
				assert.Equal(t, len(log.entries), log.scanned)
			})
		})
	}
}

// I26: feeds with nested and equal prefixes read and reconnect at random, while the tail evicts their keys.
func TestTailHidesNoEvictedKey(t *testing.T) {
	withTail(t, 100, func(t *testing.T, log *tailTest) {
		random := rand.New(rand.NewPCG(1, 1))
		feeds := append(log.open(12), log.open(2)...)
		pending := map[int][]string{}
		for step := range 3000 {
			name := fmt.Sprint(random.IntN(100), "/", step)
			log.write("z", name)
			for i, f := range feeds {
				if strings.HasPrefix(name, f.watcher.filter.key) {
					pending[i] = append(pending[i], name)
				}
			}
			log.writeElsewhere(1 << random.IntN(20))
			if step%200 == 0 {
				log.writeElsewhere(8 << 20) // more than the tail follows
			}
			time.Sleep(time.Millisecond)

			i := random.IntN(len(feeds))
			if random.IntN(5) == 0 {
				feeds[i].watcher.Close()
				feeds[i] = log.resume(feeds[i].watcher.filter.key, feeds[i].token())
			}
			require.Equal(t, pending[i], log.poll(feeds[i]), "step %d", step)
			delete(pending, i)
		}
	})
}

func TestQuietFeedNoticesALostLog(t *testing.T) {
	for reason, lose := range map[api.ResetReason]func(*tailTest){
		api.ResetChangesTrimmed: func(log *tailTest) { log.trimmed = 1 },
		api.ResetChangesLost:    func(log *tailTest) { log.generation++ },
	} {
		withTail(t, 1, func(t *testing.T, log *tailTest) {
			feeds := log.open(2)
			log.write("0/key")
			lose(log)
			time.Sleep(time.Second)
			for _, f := range feeds {
				assert.Equal(t, reason, log.next(f).Reset)
			}
		})
	}
}

func TestTailGivesUpOnALongBacklog(t *testing.T) {
	for feeds, wantRequests := range map[int]int{1: 2, 100: 5} {
		withTail(t, 1, func(t *testing.T, log *tailTest) {
			f := log.open(feeds)[0]
			log.writeElsewhere(2 * maxLogBytes)
			log.write("0/key")
			log.latency = 300 * time.Millisecond
			log.requests = 0
			time.Sleep(time.Second)
			assert.Equal(t, []string{"0/key"}, log.poll(f))
			assert.Equal(t, wantRequests, log.requests, "%d feeds", feeds)
		})
	}
}

func TestTailForgetsClosedFeeds(t *testing.T) {
	withTail(t, 1, func(t *testing.T, log *tailTest) {
		watcher := log.open(2)[0].watcher
		watcher.Close()
		assert.Equal(t, map[string]uint64{"1": 0}, watcher.topic.tails[a].completeAfter)
	})
}
