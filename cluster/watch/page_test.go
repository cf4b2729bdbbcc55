package watch

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/record"
)

// newTestFeed returns a feed at the beginning of the logs of a ring, for a bucket with three replicas.
func newTestFeed(t *testing.T, nodes int) (*Feed, readSets) {
	var members []ring.Member
	for i := range nodes {
		members = append(members, ring.Member{ID: feedNode(i), Name: fmt.Sprint("n", i), Weight: 1})
	}
	layout, err := ring.NewFoundingLayout("cluster", 64, members, time.Now())
	require.NoError(t, err)
	sets := readSets{layout: layout, replicas: 3}
	f := &Feed{watcher: &Watcher{}, logs: &Logs{Now: time.Now}, position: position{maxLostLogs: ring.MaxReplicas}}
	f.followRing(sets, 0)
	return f, sets
}

func feedNode(i int) ring.NodeID { return ring.NodeID(fmt.Sprintf("%032x", i+1)) }

// logsOf returns one response for each node, with an entry for each letter. The stamps count from 1.
func logsOf(more bool, letters ...string) map[uint64]*nodePage {
	responses := map[uint64]*nodePage{}
	for i, names := range letters {
		log := &nodePage{node: feedNode(i), logPage: logPage{More: more}}
		for _, name := range names {
			log.To++
			log.Changes = append(log.Changes, record.Change{Stamp: log.To, Names: []string{string(name)}})
		}
		responses[hashOf(log.node)] = log
	}
	return responses
}

func stampsOf(token string) []uint64 {
	cursors := parseToken(token).cursors
	stamps := make([]uint64, len(cursors))
	for _, c := range cursors {
		for i := range stamps {
			if c.node == hashOf(feedNode(i)) {
				stamps[i] = c.stamp
			}
		}
	}
	return stamps
}

func TestPageStallsTheLogsThatAReadOmits(t *testing.T) {
	for _, test := range []struct {
		omitted  []ring.NodeID
		stamps   []uint64
		progress Progress
	}{
		{nil, []uint64{3, 3, 3}, CaughtUp},
		{[]ring.NodeID{feedNode(0)}, []uint64{1, 3, 3}, CaughtUp},
		{[]ring.NodeID{feedNode(0), feedNode(2)}, []uint64{1, 3, 1}, Blocked},
	} {
		f, sets := newTestFeed(t, 3)
		page := f.newPage(sets, logsOf(false, "abc", "abc", "abc"))
		keys := page.NextKeys(10)
		require.Len(t, keys, 3)
		page.RecordRead(keys[0], nil)
		assert.Equal(t, []uint64{0, 0, 0}, stampsOf(page.Token()))
		page.Advance()
		assert.Equal(t, []uint64{1, 1, 1}, stampsOf(page.Token()))
		page.RecordRead(keys[1], test.omitted)
		page.RecordRead(keys[2], nil)

		token, progress := page.Finish()
		assert.Equal(t, test.stamps, stampsOf(token))
		assert.Equal(t, test.progress, progress)
	}
}

func TestPageCutsLongLogsAtOneStamp(t *testing.T) {
	f, sets := newTestFeed(t, 3)
	page := f.newPage(sets, logsOf(true, "abcd", "ab", "abc"))
	for _, key := range page.NextKeys(10) {
		page.RecordRead(key, nil)
	}
	token, progress := page.Finish()
	assert.Equal(t, []uint64{2, 2, 2}, stampsOf(token))
	assert.Equal(t, Behind, progress)
}

func TestPageCutsEachLogAtItsOwnEntry(t *testing.T) {
	f, sets := newTestFeed(t, 3)
	responses := logsOf(true, "abcde", "abc", "abcde")
	for node, dropped := range map[int]int{0: 1, 2: 3} { // these logs have no entry with the stamp 3
		log := responses[hashOf(feedNode(node))]
		log.Changes = slices.Delete(log.Changes, 3-dropped, 3)
	}
	page := f.newPage(sets, responses)
	for _, key := range page.NextKeys(10) {
		page.RecordRead(key, nil)
	}
	token, _ := page.Finish()
	assert.Equal(t, []uint64{2, 3, 0}, stampsOf(token))
}

func TestLossIsRememberedUntilTheClusterHasRecovered(t *testing.T) {
	f, sets := newTestFeed(t, 3)
	poll := func(recovering bool, logs ...string) uint64 {
		responses := logsOf(false, logs...)
		responses[hashOf(feedNode(0))].Generation = 1
		responses[hashOf(feedNode(0))].Recovering = recovering
		f.newPage(sets, responses).Finish()
		return f.lostLogs()
	}
	assert.EqualValues(t, 1, poll(false, "", "", ""), "when the loss is found")
	assert.EqualValues(t, 1, poll(true, "", "", ""), "during the recovery")
	assert.EqualValues(t, 1, poll(false, "", ""), "while a node is absent")
	assert.Zero(t, poll(false, "", "", ""))
}

func TestFeedRemembersThatTheRingWasSmall(t *testing.T) {
	f, _ := newTestFeed(t, 1)
	_, grown := newTestFeed(t, 3)
	f.followRing(grown, 0)
	assert.Zero(t, f.maxLostLogs)
}

func TestTokenOfSixtyNodes(t *testing.T) {
	f, _ := newTestFeed(t, 60)
	for i := range f.cursors {
		f.cursors[i].stamp = rand.Uint64N(endOfLog)
		f.cursors[i].generation = 1 << 32
	}
	token := f.token()
	assert.Less(t, len(token), 100+35*60)
	require.Equal(t, f.position, parseToken(token))

	for i := range len(token) - 1 { // the last character has unused bits
		damaged := []byte(token)
		damaged[i] ^= 1
		require.Zero(t, parseToken(string(damaged)), "damaged at %d", i)
		require.Zero(t, parseToken(token[:i]), "truncated at %d", i)
	}
}

func TestFeedWaitsForAFormerMemberThatStillRuns(t *testing.T) {
	f, sets := newTestFeed(t, 3)
	responses := logsOf(false, "", "", "")
	for i, want := range []Progress{CaughtUp, Blocked} {
		f.cursors = append(f.cursors, cursor{node: uint64(i), state: stateFormer})
		responses[uint64(i)] = nil
		_, progress := f.newPage(sets, responses).Finish()
		assert.Equal(t, want, progress, "%d do not respond", i+1)
	}
	assert.Zero(t, f.lostLogs())
}

// A node that has not learned of the setting yet must not reset a consumer.
func TestTokenFromALaterLayout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		isNewest := false
		h := newNodes(t).hub()
		defer h.Close()
		h.config.Logs = &Logs{
			Settings: func(*ring.Layout) map[string]ring.ChangeLog { return nil },
			IsNewest: func(context.Context, *ring.Layout) bool { return isNewest },
		}
		w := watchPrefix(t, h, "", "")
		defer w.Close()
		f := &Feed{watcher: w, hub: h, logs: h.config.Logs}
		later := f.startPosition(f.currentSets())
		later.revision++

		_, err := w.OpenFeed(t.Context(), later.token())
		assert.ErrorIs(t, err, errStaleLayout)
		isNewest = true
		_, err = w.OpenFeed(t.Context(), later.token())
		assert.NoError(t, err, "after a rollback of all nodes")
	})
}

func TestRecoveringLogDoesNotMakeUpForAnAbsentOne(t *testing.T) {
	f, sets := newTestFeed(t, 3)
	responses := logsOf(false, "", "")
	responses[hashOf(feedNode(0))].logPage = logPage{Generation: 1, Recovering: true}
	_, progress := f.newPage(sets, responses).Finish()
	assert.Equal(t, Blocked, progress)
}

func TestFewFeedsHoldLargePages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newNodesOf(t, []ring.Member{{ID: a, Name: "a", Weight: 1}}).hub()
		defer h.Close()
		var requested int
		h.config.Logs = &Logs{
			RPC:       rpc.NewMux(a, nil),
			Now:       time.Now,
			LiveNodes: func() []ring.NodeID { return []ring.NodeID{a} },
			Settings:  func(*ring.Layout) map[string]ring.ChangeLog { return map[string]ring.ChangeLog{"flags": {ID: 1}} },
			ReadLocal: func(query storage.ChangeQuery) (storage.ChangePage, error) {
				requested = query.MaxBytes
				return storage.ChangePage{More: true}, nil
			},
		}
		readLogMethod.Handle(h.config.Logs.RPC, h.config.Logs.serve)
		w := watchPrefix(t, h, "", "")
		defer w.Close()
		open := func(wantBytes int) *Feed {
			f, err := w.OpenFeed(t.Context(), "")
			require.NoError(t, err)
			for range 2 { // the first page is a reset
				_, err = f.Next(t.Context(), time.Now())
				require.NoError(t, err)
			}
			require.Equal(t, wantBytes, requested)
			return f
		}

		var last *Feed
		for range maxLargePages {
			last = open(largePageBytes)
		}
		open(smallPageBytes)
		last.ReleasePage()
		open(largePageBytes)
	})
}

func TestTokenResumesWithinAnEntry(t *testing.T) {
	f, sets := newTestFeed(t, 1)
	for _, want := range []string{"a", "b", "c"} {
		responses := logsOf(false, "a")
		responses[hashOf(feedNode(0))].Changes[0].Names = []string{"a", "b", "c"}
		page := f.newPage(sets, responses)
		key := page.NextKeys(1)[0]
		require.Equal(t, want, key.Name)
		page.RecordRead(key, nil)
		page.Advance()
		f.position = parseToken(page.Token())
	}
	assert.Equal(t, cursor{node: hashOf(feedNode(0)), stamp: 1, state: stateMember}, f.cursors[0])
}
