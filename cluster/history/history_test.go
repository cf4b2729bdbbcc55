package history

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// node is a fake node whose counters the test controls.
type node struct {
	*Recorder
	name string

	mu      sync.Mutex
	reading Reading
	state   ClusterState
	closed  bool
}

// set changes the node's counters and state.
func (n *node) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

// network is the transport between nodes, which it holds by ID. Closed nodes do not respond.
type network map[string]*node

func (nodes network) Call(ctx context.Context, to ring.NodeID, ringVersion uint64, _ peer.Op, request []byte) ([]byte, error) {
	target := nodes[string(to)]
	target.mu.Lock()
	closed := target.closed
	target.mu.Unlock()
	if closed {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return target.attached.Load().mux.Serve(ctx, "caller", ringVersion, request)
}

// cluster creates nodes that query each other. down contains those that the others consider dead.
func cluster(t *testing.T, down *sync.Map, names ...string) map[string]*node {
	t.Helper()
	nodes := map[string]*node{}
	ids := map[string]string{}
	for _, name := range names {
		ids[name] = name
	}
	for _, name := range names {
		n := &node{name: name, state: ClusterState{Ring: 1, Stable: true, Members: names, MemberIDs: ids}}
		listNodes := func() (out []rpc.Node) {
			for _, other := range names {
				_, dead := down.Load(other)
				out = append(out, rpc.Node{ID: ring.NodeID(other), Name: other, Alive: !dead || other == name})
			}
			return out
		}
		n.Recorder = New(Config{
			Name: func() string { return name },
			Read: func(r *Reading, s *ClusterState) bool {
				n.mu.Lock()
				defer n.mu.Unlock()
				*r, *s = n.reading, n.state
				s.Nodes = nil
				for _, other := range listNodes() {
					if other.Name != name {
						s.Nodes = append(s.Nodes, Node{ID: other.Name, Name: other.Name, Alive: other.Alive})
					}
				}
				return !n.closed
			},
			Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		})
		n.Attach(rpc.NewMux(ring.NodeID(name), network(nodes)), listNodes)
		nodes[name] = n
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			n.Run(ctx)
		}()
		t.Cleanup(func() { stop(); <-ended })
	}
	return nodes
}

func texts(events api.Events) string {
	var lines []string
	for _, e := range events.Events {
		lines = append(lines, e.Text+" "+strings.Join(e.SeenBy, " "))
	}
	return strings.Join(lines, "\n")
}

// A node fails and recovers under write load. Any node can later report when the outage happened,
// its duration and impact, and that it has been repaired.
func TestAnIncidentIsRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var down sync.Map
		nodes := cluster(t, &down, "n1", "n2", "n3")
		time.Sleep(time.Second / 2) // samples are taken at the start of each second
		second := func(reads, failed uint64) {
			for _, n := range nodes {
				n.set(func() {
					if n.closed {
						return
					}
					n.reading[Reads] += reads
					n.reading[Failed] += failed
					n.reading[ReadTimes+1] += reads // 100 to 250 µs
				})
			}
			time.Sleep(time.Second)
		}
		for range 5 {
			second(100, 0)
		}
		down.Store("n2", true)
		nodes["n2"].set(func() { nodes["n2"].closed = true })
		nodes["n1"].set(func() { nodes["n1"].state.PendingHints = map[string]int64{"n2": 40} })
		second(100, 3)
		for range 39 {
			second(100, 0)
		}
		down.Delete("n2")
		nodes["n2"].set(func() { nodes["n2"].closed = false })
		second(100, 0)
		nodes["n1"].set(func() { nodes["n1"].state.PendingHints = map[string]int64{} })
		for range 600 - 60 {
			second(100, 0)
		}
		want := strings.Join([]string{
			"n2 has caught up: 40 writes delivered by hinted handoff after 41s. n1",
			"n2 is back after 40s. n1 n3",
			"n2 is down. n1 n3",
			"6 client requests failed within 1s. n1 n3",
		}, "\n")
		for _, n := range nodes {
			if got := texts(n.Events(t.Context(), 0, 100)); got != want {
				t.Errorf("%s remembers\n%s\nwant\n%s", n.name, got, want)
			}
		}
		h := nodes["n3"].History(t.Context(), "", false, 0)
		counts := map[string]int{}
		for _, p := range h.Points {
			counts[fmt.Sprint(p.Nodes, " nodes, ", p.Reads, " reads, ", p.Failed, " failed")]++
		}
		assert.Equal(t, 1, counts["2 nodes, 200 reads, 6 failed"], counts)
		assert.GreaterOrEqual(t, counts["2 nodes, 200 reads, 0 failed"], 38, counts)
		assert.GreaterOrEqual(t, counts["3 nodes, 300 reads, 0 failed"], 500, counts)
		assert.Equal(t, .175, h.Points[100].ReadMS)
		assert.Equal(t, .249, h.Points[100].ReadP99MS)
		n := h.Nodes[1]
		assert.Equal(t, "n2", n.Node)
		require.NotNil(t, n.Now)
		assert.Equal(t, float64(100), n.Now.Reads)
		minutes := nodes["n1"].History(t.Context(), "n1", true, 0)
		assert.Len(t, minutes.Nodes, 1)
		require.GreaterOrEqual(t, len(minutes.Points), 9)
		assert.Equal(t, float64(100), minutes.Points[5].Reads)
	})
}

// Unresponsive nodes are named in the response, and do not delay it for long.
func TestUnresponsiveNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var down sync.Map
		down.Store("n3", true)
		nodes := cluster(t, &down, "n1", "n2", "n3")
		nodes["n2"].set(func() { nodes["n2"].closed = true }) // frozen, but not yet detected
		time.Sleep(5 * time.Second)
		began := time.Now()
		e := nodes["n1"].Events(t.Context(), time.Hour, 10)
		assert.Equal(t, "it is down", e.Unreachable["n3"])
		assert.NotEmpty(t, e.Unreachable["n2"])
		assert.LessOrEqual(t, time.Since(began), queryTimeout)
		h := nodes["n1"].History(t.Context(), "", false, time.Minute)
		require.Len(t, h.Nodes, 3)
		require.NotNil(t, h.Nodes[0].Now)
		assert.NotEmpty(t, h.Nodes[1].Error)
		assert.NotEmpty(t, h.Nodes[2].Error)
		assert.Equal(t, 1, h.Points[0].Nodes)
	})
}

// Each state change produces one event, and the event that ends a condition reports its duration.
func TestEvents(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	w := eventDetector{self: "n1"}
	good := ClusterState{
		Ring: 1, Stable: true, Members: []string{"n1", "n2"}, PendingHints: map[string]int64{},
		Nodes: []Node{{ID: "3", Name: "n3", Alive: true}}, MemberIDs: map[string]string{"n3": "3"},
	}
	for i, step := range []struct {
		change func(s *ClusterState)
		want   string
	}{
		{func(*ClusterState) {}, ""},
		{func(s *ClusterState) { s.DiskFull = true }, "The disk of n1 is full: it rejects new values."},
		{func(*ClusterState) {}, "The disk of n1 has free space again after 5s."},
		{func(s *ClusterState) { s.Stable = false }, "A ring change started."},
		{func(s *ClusterState) { s.Ring, s.Stable = 2, false }, ""},
		{func(s *ClusterState) { s.Ring, s.Members = 3, []string{"n1", "n3"} }, "Ring 3 is complete after 10s: n3 joined, n2 left."},
		{func(s *ClusterState) { s.Ring, s.Members, s.Damaged = 3, []string{"n1", "n3"}, 2 }, "n1 found 2 damaged objects on its disk. They are not served, and will be repaired from other replicas."},
		{func(s *ClusterState) { s.Ring, s.Loss = 3, "a table is damaged" }, "n1 is recovering missing data from other replicas: a table is damaged."},
		{func(s *ClusterState) { s.Ring = 3 }, "n1 has recovered its data after 5s."},
		{func(s *ClusterState) { s.Ring, s.PendingHints = 3, map[string]int64{"3": 1} }, ""},
		{func(s *ClusterState) { s.Ring, s.PendingHints = 3, nil }, ""}, // the store is opened again
		{func(s *ClusterState) { s.Ring = 3 }, "n3 has caught up: 1 write delivered by hinted handoff after 10s."},
		{func(s *ClusterState) { s.Ring, s.PendingHints = 3, map[string]int64{"3": 1} }, ""},
		{func(s *ClusterState) { s.Ring, s.PendingHints = 3, map[string]int64{"3": 0} }, ""}, // there were too many
		{func(s *ClusterState) { s.Ring, s.Nodes = 3, nil }, ""},                             // it has left
	} {
		s := good
		step.change(&s)
		now = now.Add(5 * time.Second)
		got := ""
		for _, e := range w.detectEvents(now, s, 0) {
			setSeverityAndText(&e)
			got += e.Text
		}
		if got != step.want {
			t.Errorf("step %d:\ngot  %s\nwant %s", i, got, step.want)
		}
	}
}

// Failing requests are reported while they are still failing. An hour of failures produces only a
// few events.
func TestOngoingFailures(t *testing.T) {
	w, now := eventDetector{self: "n1"}, time.Unix(1_800_000_000, 0)
	w.detectEvents(now, ClusterState{}, 0)
	count, sum, first := 0, int64(0), time.Duration(0)
	for i := range 3700 {
		failed := uint64(0)
		if i < 3600 {
			failed = 2
		}
		for _, e := range w.detectEvents(now.Add(time.Duration(i)*time.Second), ClusterState{}, failed) {
			if count == 0 {
				first = time.Duration(i) * time.Second
			}
			count, sum = count+1, sum+e.Count
		}
	}
	assert.LessOrEqual(t, first, time.Minute, "time of the first event")
	assert.LessOrEqual(t, count, 10, "events")
	assert.Equal(t, int64(7200), sum, "requests")
}

// A start event ends the node's earlier conditions, so those that persist are reported again.
func TestConditionsAreReportedAgainAfterStart(t *testing.T) {
	w := eventDetector{self: "n1"}
	got := w.detectEvents(time.Unix(1_800_000_000, 0), ClusterState{DiskFull: true, Loss: "a table is damaged"}, 0)
	require.Len(t, got, 2)
	assert.Equal(t, diskFull, got[0].Kind)
	assert.Equal(t, dataLost, got[1].Kind)
}

// A joining node has no ring at first. Receiving the existing ring is not reported as a ring
// change.
func TestEventsOfANodeThatJoins(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	for _, test := range []struct {
		state ClusterState
		want  string // kinds of events
	}{
		{ClusterState{Ring: 5, Stable: true}, ""},
		{ClusterState{Ring: 1, Stable: true}, ""},
		{ClusterState{Ring: 1, Stable: true, IsMember: true, Loss: "its database is missing"}, dataLost},
		{ClusterState{Ring: 1, Stable: true, IsMember: true}, ringFormed},
	} {
		w := eventDetector{self: "n4"}
		got := ""
		for _, state := range []ClusterState{{}, test.state, test.state} {
			for _, e := range w.detectEvents(now, state, 0) {
				got += e.Kind
			}
		}
		if got != test.want {
			t.Errorf("%+v: got %q, want %q", test.state, got, test.want)
		}
	}
}

// A node that restarts or joins during a ring change reports its end, but not its start. It does not
// know how long the change took.
func TestRingChangeInProgressIsNotReportedAsStarted(t *testing.T) {
	change := []ClusterState{{Ring: 2}, {Ring: 3}, {Ring: 4, Stable: true}, {Ring: 5}}
	for name, states := range map[string][]ClusterState{
		"restart": change,
		"join":    append([]ClusterState{{}}, change...),
	} {
		var detector eventDetector
		var got []string
		for i, state := range states {
			for _, e := range detector.detectEvents(time.Unix(int64(i), 0), state, 0) {
				setSeverityAndText(&e)
				got = append(got, e.Text)
			}
		}
		assert.Equal(t, []string{"Ring 4 is complete.", "A ring change started."}, got, name)
	}
}

func TestHintsOfFormerMemberAreNotDelivered(t *testing.T) {
	old := Node{ID: "old", Name: "n2", Alive: true}
	replacement := Node{ID: "new", Name: "n2", Alive: true}
	for name, after := range map[string]ClusterState{
		"it was removed, and runs":        {Nodes: []Node{old}},
		"it is being removed, and runs":   {Nodes: []Node{old}, MemberIDs: map[string]string{"n2": "old"}, Lost: []string{"n2"}},
		"another node has taken its name": {Nodes: []Node{replacement}, MemberIDs: map[string]string{"n2": "new"}},
	} {
		w := eventDetector{self: "n1"}
		now := time.Unix(1_800_000_000, 0)
		w.detectEvents(now, ClusterState{PendingHints: map[string]int64{"old": 7}}, 0)
		after.PendingHints = map[string]int64{}
		if got := w.detectEvents(now.Add(time.Hour), after, 0); len(got) > 0 {
			t.Errorf("%s: got %+v, want no events", name, got)
		}
	}
}

// The state that a node starts with produces no event.
func TestEventsOfReadOnly(t *testing.T) {
	w, now := eventDetector{}, time.Now()
	var got []string
	for _, s := range []ClusterState{
		{},
		{Ring: 1, Stable: true, ReadOnly: "since the start"},
		{Ring: 1, Stable: true, ReadOnly: "we move"},
		{Ring: 1, Stable: true, ReadOnly: "we move"},
		{Ring: 1, Stable: true},
	} {
		for _, e := range w.detectEvents(now, s, 0) {
			if e.Kind != ringFormed {
				setSeverityAndText(&e)
				got = append(got, e.Text)
			}
		}
		now = now.Add(time.Minute)
	}
	want := []string{"The cluster is read-only: we move.", "The cluster accepts writes again."}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// An action that is repeated a thousand times produces one event, and evicts no others.
func TestRepeatedActions(t *testing.T) {
	r := New(Config{Name: func() string { return "n1" }})
	r.RecordAction(time.Now(), "alice", "made user", "bob")
	for i := range 2 * maxEvents {
		r.RecordAction(time.Now(), "alice", "changed the settings of bucket", fmt.Sprint("b", i))
	}
	for _, name := range []string{"c", "b", "c"} {
		r.RecordAction(time.Now(), "alice", "removed user", name)
	}
	got := r.events.since(time.Time{}, maxEvents)
	for i := range got {
		got[i].SeenBy = []string{"n1"}
	}
	got = mergeEvents(append(got, api.Event{ // through another node
		At: time.Now(), Kind: operatorAction, User: "alice", Action: "removed user", Detail: "d",
		Count: 1, SeenBy: []string{"n2"},
	}))
	for i := range got {
		setSeverityAndText(&got[i])
	}
	var texts []string
	for _, e := range got {
		texts = append(texts, e.Text)
	}
	if want := []string{
		"alice removed user c, b and d, 4 times in total.",
		"alice changed the settings of bucket b0, b1, b2 and others, 2,000 times in total.",
		"alice made user bob.",
	}; !slices.Equal(texts, want) {
		t.Errorf("got %q, want %q", texts, want)
	}
}

func TestOneUserCannotEvictTheActionsOfAnother(t *testing.T) {
	r := New(Config{Name: func() string { return "n1" }})
	r.RecordAction(time.Now(), "alice", "made user", "bob")
	for i := range maxEvents {
		r.RecordAction(time.Now(), "bob", fmt.Sprintf("changed the settings (added index f%d) of bucket", i), "b")
	}
	assert.Equal(t, "alice", r.events.entries[0].User)
}

// The event file tolerates truncation at any byte, and any other corruption.
func TestEventFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, fileName)
	keep := func(dir string, count int) (*eventLog, error) {
		l := new(eventLog)
		l.add(api.Event{Kind: "before"}) // the file is opened
		err := l.open(dir)
		for range count {
			l.add(api.Event{Kind: "a", Detail: strings.Repeat("x", 2*maxText)})
		}
		require.NoError(t, l.flush())
		return l, err
	}
	count := func(l *eventLog) int { return len(l.since(time.Time{}, maxEvents)) }
	l, err := keep(dir, 3)
	require.NoError(t, err)
	require.Equal(t, 4, count(l))
	whole, err := os.ReadFile(path)
	require.NoError(t, err)
	for end := 0; end <= len(whole); end += 7 {
		require.NoError(t, os.WriteFile(path, whole[:end], 0o600))
		kept := bytes.Count(whole[:end], []byte("}\n"))
		l, err := keep(dir, 1)
		require.NoError(t, err, "cut at %d", end)
		require.GreaterOrEqual(t, count(l), kept+2, "cut at %d", end)
		require.LessOrEqual(t, count(l), kept+3, "cut at %d", end)
	}
	for name, damage := range map[string]func() error{
		"zeros": func() error { return os.WriteFile(path, make([]byte, 1<<16), 0o600) },
		"words": func() error {
			return os.WriteFile(path, []byte("{}\n[1]\nhello\n{\"n\":-1}"), 0o600)
		},
		"huge": func() error { return os.Truncate(path, 1<<30) },
	} {
		require.NoError(t, damage())
		l, err := keep(dir, 1)
		assert.Equal(t, 2, count(l), name)
		if name == "huge" {
			assert.Error(t, err, name)
		} else {
			assert.NoError(t, err, name)
		}
		l, err = keep(dir, 0)
		require.NoError(t, err, "after %s", name)
		assert.Equal(t, 3, count(l), "after %s", name)
	}
	require.NoError(t, errors.Join(os.Remove(path), os.Mkdir(path, 0o700)))
	l = new(eventLog)
	errOpen := l.open(dir)
	l.add(api.Event{Kind: "a"})
	errWrite := l.flush()
	require.Error(t, errOpen, "a directory")
	require.Error(t, errWrite, "a directory")
	assert.Equal(t, 1, count(l), "a directory")
}

// The file and the memory stay bounded, regardless of the number of events.
func TestEventsAreBounded(t *testing.T) {
	l, dir := new(eventLog), t.TempDir()
	require.NoError(t, l.open(dir))
	for i := range 5 * maxEvents {
		l.add(api.Event{Kind: "a", At: time.Unix(int64(i), 0), Detail: strings.Repeat("x", 1000)})
		if i%100 == 0 {
			require.NoError(t, l.flush())
		}
	}
	info, err := os.Stat(filepath.Join(dir, fileName))
	require.NoError(t, err)
	assert.LessOrEqual(t, info.Size(), int64(2*maxEvents*1000))
	assert.Equal(t, maxEvents, len(l.entries))
	if got := l.since(time.Time{}, 1); got[0].At != time.Unix(5*maxEvents-1, 0) {
		t.Errorf("time of the newest event: got %v, want %v", got[0].At, time.Unix(5*maxEvents-1, 0))
	}
}

// A failure that recurs for days evicts only similar events, both in memory and on disk.
func TestFloodOfEvents(t *testing.T) {
	l, dir := new(eventLog), t.TempDir()
	require.NoError(t, l.open(dir))
	l.add(api.Event{Kind: ringChanged})
	for i := range 5 * maxEvents {
		l.add(api.Event{Kind: requestsFailed})
		if i%100 == 0 {
			require.NoError(t, l.flush())
		}
	}
	again := new(eventLog)
	require.NoError(t, again.open(dir))
	for _, l := range []*eventLog{l, again} {
		assert.Equal(t, ringChanged, l.entries[0].Kind)
		assert.Equal(t, maxEvents, len(l.entries))
	}
}

// A late sample is spread over the interval that it covers. After a long gap, the earlier seconds
// are missing rather than 0.
func TestLateReadings(t *testing.T) {
	var reading Reading
	r := New(Config{
		Name: func() string { return "n1" },
		Read: func(to *Reading, s *ClusterState) bool { *to = reading; return true },
	})
	at := time.Unix(1_800_000_000, 0)
	for _, step := range []struct{ seconds, reads uint64 }{{0, 5}, {1, 10}, {3, 31}, {60, 7}} {
		at = at.Add(time.Duration(step.seconds) * time.Second)
		reading[Reads] += step.reads
		r.sample(at)
	}
	got := ""
	for _, p := range r.seconds.last(uint64(at.Unix()), 100) {
		got += fmt.Sprintf("%d:%d ", p.at-1_800_000_000, p.Reading[Reads])
	}
	assert.Equal(t, "0:0 1:10 2:10 3:10 4:11 64:7 ", got)
}

// Any bytes from a peer decode to either a history or an error.
func FuzzAnswer(f *testing.F) {
	r := New(Config{Name: func() string { return "n1" }})
	mux := rpc.NewMux("n1", nil)
	r.Attach(mux, nil)
	f.Add(append([]byte{byte(rpc.HistoryMetrics)}, `{"step_s":1,"count":10}`...))
	f.Add(append([]byte{byte(rpc.HistoryMetrics)}, `{"step_s":1,"count":0}`...))
	f.Add(append([]byte{byte(rpc.HistoryEvents)}, `{"span_s":10,"count":10}`...))
	f.Fuzz(func(t *testing.T, question []byte) {
		b, err := mux.Serve(t.Context(), "n2", 0, question)
		if err == nil && len(b) == 0 {
			t.Error("no error and no answer")
		}
		assert.LessOrEqual(t, len(b), 1<<20, "a node without history answers with %d bytes", len(b))
	})
}

// Clients match on event kinds, so docs/operations/monitoring.md must list them all.
func TestKindsAreDocumented(t *testing.T) {
	code, err := os.ReadFile("detector.go")
	require.NoError(t, err)
	doc, err := os.ReadFile("../../docs/operations/monitoring.md")
	require.NoError(t, err)
	kinds := regexp.MustCompile(`(?m)^\t\w+ += "(\w+)"`).FindAllSubmatch(code, -1)
	assert.GreaterOrEqual(t, len(kinds), 10, "watcher.go has only %d kinds; has its form changed?", len(kinds))
	for _, kind := range kinds {
		if !bytes.Contains(doc, []byte("`"+string(kind[1])+"`")) {
			t.Errorf("docs/operations/monitoring.md does not list %s", kind[1])
		}
	}
}

func TestRegionEvents(t *testing.T) {
	const primary, replica = api.RolePrimary, api.RoleReplica
	type roles = map[string]api.RegionRole
	both := []string{"eu1", "us1"}
	w := eventDetector{self: "us1"}
	for i, step := range []struct {
		state ClusterState
		want  string
	}{
		{ClusterState{Ring: 1, Stable: true, Members: both[:1], Regions: roles{"eu": primary}}, ""},
		{ClusterState{Ring: 4, Stable: true, Members: both, Regions: roles{"eu": primary, "us": replica}}, "Ring 4 is complete: region us was added as a replica, us1 joined."},
		{ClusterState{Ring: 7, Stable: true, Members: both, Regions: roles{"eu": replica, "us": primary}}, "Ring 7 is complete: region eu became a read replica, region us was promoted to primary."},
		{ClusterState{Ring: 10009, Stable: true, Members: both[1:], Regions: roles{"us": primary}, Failovers: 1}, "A forced failover has fenced eu1: writes that only they held are lost. Ring 10009 is complete: region eu was removed, eu1 left."},
		{ClusterState{Ring: 10009, Stable: true, Members: both[1:], Regions: roles{"us": primary}, Failovers: 1, Fenced: true}, "us1 is fenced: a rebuild or a forced failover has left it out of the cluster."},
	} {
		var got []string
		for _, e := range w.detectEvents(time.Unix(int64(i), 0), step.state, 0) {
			setSeverityAndText(&e)
			got = append(got, e.Text)
		}
		if text := strings.Join(got, " "); text != step.want {
			t.Errorf("step %d: got %q, want %q", i, text, step.want)
		}
	}

	restarted := eventDetector{self: "eu1"}
	events := restarted.detectEvents(time.Unix(0, 0), ClusterState{Ring: 7, Stable: true, Fenced: true}, 0)
	require.Len(t, events, 1, "a node that starts fenced")
	assert.Equal(t, nodeFenced, events[0].Kind)
}

func TestRingEventNamesReplacedAndRemovedMembers(t *testing.T) {
	var d eventDetector
	d.detectEvents(time.Now(), ClusterState{
		Ring: 1, Stable: true, Members: []string{"n1", "n2", "n3"},
		MemberIDs: map[string]string{"n1": "a", "n2": "b", "n3": "c"},
	}, 0)
	events := d.detectEvents(time.Now(), ClusterState{
		Ring: 4, Stable: true, Members: []string{"n1"},
		MemberIDs: map[string]string{"n1": "d"}, AutoRemoved: []string{"c"},
	}, 0)
	const want = "n1 was replaced, n2 left, n3 was dead and was removed automatically"
	require.Len(t, events, 1)
	assert.Equal(t, want, events[0].Detail)
}

func TestPartialCountsAreNoted(t *testing.T) {
	for _, c := range []struct {
		event api.Event
		want  bool
	}{
		{api.Event{Kind: requestsFailed}, true},
		{api.Event{Kind: writesDelivered, Node: "n2"}, true},
		{api.Event{Kind: writesDelivered, Node: "n3"}, false},
		{api.Event{Kind: nodeUp, Node: "n2"}, false},
	} {
		notePartialCount(&c.event, map[string]string{"n3": "it is down"})
		assert.Equal(t, c.want, c.event.Text != "", "%+v", c.event)
	}
}

func TestUndoneActionIsNotCombinedWithItsRepetition(t *testing.T) {
	r := New(Config{Name: func() string { return "n1" }})
	start := time.Now().Add(-time.Minute)
	for i, action := range []string{"disabled", "enabled", "disabled"} {
		r.RecordAction(start.Add(time.Duration(i)*time.Second), "alice", action, "b")
	}
	events := r.events.since(time.Time{}, maxEvents)
	require.Len(t, events, 3)
	for i := range events {
		events[i].SeenBy = []string{fmt.Sprint("n", i)}
	}
	assert.Len(t, mergeEvents(events), 3, "through different nodes")
}
