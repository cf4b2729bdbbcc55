package quorum

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/test/artifacts"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// ringStorm is a random history with ring changes. Nodes adopt each version at different times, new
// owners receive their data, old owners drop theirs, and some changes are canceled.
type ringStorm struct {
	clients, keys, ops int
	sloppy             bool // a third of the requests allow fallback replicas
	nodes              int  // 0 = 6
	n                  int  // replicas; 0 = 3
	r, w               request.Level
	linear             bool // the bucket is linearizable, and registerStorm has the clients
	noLosses           bool // no member is removed as lost

	// injected bug: new owners skip the last exchange with the old ones before they take over
	noLast bool
	// injected bug: the new owners take over before every member has acknowledged the joint version
	noWait bool
	oneOld bool // a fault: new owners are filled from one old owner
}

// ringResult counts what happened in a storm.
type ringResult struct {
	report  check.Report
	changes int // that ended with new owners
	cancels int

	retreats int // from Joint to Transferring
	amended  int // changes that gave way to another one
	lost     int
	acked    int
	failed   int
	stuck    error // the end was not reached: a final read failed
}

// mover simulates the other parts of a node during a ring change: it decides on the versions,
// spreads them, transfers data and cleans up.
type mover struct {
	storm ringStorm
	c     *cluster
	t     *testing.T
	locks map[ring.NodeID]*sync.Mutex // one adoption, or clearing out, at a time
	floor map[ring.NodeID]uint64      // under cluster.mu
	ctx   context.Context
	group sync.WaitGroup
	mu    sync.Mutex
	rand  *rand.Rand // under mu
}

// newMover gives all nodes a first ring with four partitions and one bucket, and returns that ring.
func newMover(t *testing.T, c *cluster, storm ringStorm, seed uint64, bucketName string, settings request.Bucket) (*mover, *ring.Layout) {
	first, err := ring.NewLayout("test", 4, c.layout.Members()[:storm.least()+int(seed%3)])
	require.NoError(t, err)
	first, err = first.WithSettingsOf(c.layout).WithBucketSettings(bucket.Encode(map[string]bucket.Entry{bucketName: {Settings: settings}}))
	require.NoError(t, err)

	m := &mover{
		storm: storm, c: c, t: t, ctx: t.Context(), locks: map[ring.NodeID]*sync.Mutex{},
		floor: map[ring.NodeID]uint64{}, rand: rand.New(rand.NewPCG(seed, 77)),
	}
	for _, n := range c.nodes {
		m.locks[n.id] = &sync.Mutex{}
		n.membership.layout.Store(first)
	}
	return m, first
}

func (m *mover) intn(n int) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rand.IntN(n)
}

// pause sleeps for a random time up to most, in steps that are not multiples of the network's
// delays.
func (m *mover) pause(most time.Duration) {
	time.Sleep(time.Duration(m.intn(int(most/time.Microsecond))) * time.Microsecond)
}

// adopt gives a node a newer ring version. The node first stops serving the partitions that it
// gains, or for all if it was down too long.
func (m *mover) adopt(n *memNode, l *ring.Layout) {
	m.locks[n.id].Lock()
	defer m.locks[n.id].Unlock()
	old := n.membership.Layout()
	if l.Version() <= old.Version() {
		return
	}
	for p := range l.Partitions() {
		if l.OwnsOrWillOwn(n.id, p, m.storm.n) && (!old.OwnsOrWillOwn(n.id, p, m.storm.n) ||
			old.Version() < l.MinVersion()) {
			n.store.set(func() { n.store.silent[ring.ReplicaGroup{Partition: p, N: m.storm.n}] = true })
		}
	}
	n.membership.layout.Store(l)
	m.c.logger.Info("adopted a ring", "on", n.name(), "version", l.Version(), "phase", l.Phase())
}

// spread has every node but the lost ones adopt a version at a time of its own, and then calls
// after. It waits for none.
func (m *mover) spread(l *ring.Layout, lost []ring.NodeID, after func(n *memNode)) *sync.WaitGroup {
	var all sync.WaitGroup
	for _, id := range m.c.ids {
		if slices.Contains(lost, id) {
			continue
		}
		all.Add(1)
		m.group.Go(func() {
			defer all.Done()
			m.pause(150 * time.Millisecond)
			m.adopt(m.c.nodes[id], l)
			if after != nil {
				after(m.c.nodes[id])
			}
		})
	}
	return &all
}

// fill copies what a node gains under l from every old owner that is not lost.
func (m *mover) fill(n *memNode, l *ring.Layout, serve bool) {
	for p := range l.Partitions() {
		if !slices.Contains(l.NewOwners(p, m.storm.n), n.id) {
			continue
		}
		sources := slices.Clone(l.Owners(p, m.storm.n))
		m.mu.Lock()
		m.rand.Shuffle(len(sources), func(i, j int) { sources[i], sources[j] = sources[j], sources[i] })
		m.mu.Unlock()
		if m.storm.oneOld {
			sources = sources[:1]
		}
		for _, id := range sources {
			if !slices.Contains(l.LostMembers(), id) {
				m.copyFrom(m.c.nodes[id], n, l, p)
			}
		}
		if serve && n.membership.Layout().Version() <= l.Version() {
			// otherwise it may have stopped serving again
			n.store.set(func() {
				delete(n.store.silent, ring.ReplicaGroup{Partition: p, N: m.storm.n})
			})
		}
	}
}

// copyFrom merges a partition from one store into another, once both nodes are up.
func (m *mover) copyFrom(from, to *memNode, l *ring.Layout, partition int) {
	for {
		m.c.mu.Lock()
		away := m.c.down[from.id] || m.c.down[to.id]
		m.c.mu.Unlock()
		if !away {
			break
		}
		m.pause(20 * time.Millisecond)
	}
	for key, object := range objectsIn(from, l, partition) {
		m.merge(to, key, object)
	}
	m.c.logger.Info("received a partition", "on", to.name(), "partition", partition, "from", from.name())
}

// merge gives a node an object. If a promise forbids that, the leader reproposes the key.
func (m *mover) merge(to *memNode, key ring.Key, object []byte) {
	var err error
	for range 1000 {
		err = to.store.Merge(key, object)
		if !message.IsPreempted(err) {
			assert.NoError(m.t, err)
			return
		}
		l := to.membership.Layout()
		if !l.OwnsOrWillOwn(to.id, l.Partition(key.Token), m.storm.n) {
			return // the ring has gone on
		}
		to.serving().linearizable.Repropose(key)
		m.pause(20 * time.Millisecond)
	}
	m.t.Errorf("%s stays different: %v", key.Name, err)
}

func objectsIn(n *memNode, l *ring.Layout, partition int) map[ring.Key][]byte {
	n.store.mu.Lock()
	defer n.store.mu.Unlock()
	out := map[ring.Key][]byte{}
	for key, object := range n.store.objects {
		if l.Partition(key.Token) == partition {
			out[key] = object
		}
	}
	return out
}

// clear pushes what a node holds and does not own to the owners, and drops what it has pushed,
// while the ring is stable.
func (m *mover) clear(n *memNode, l *ring.Layout) {
	m.pause(100 * time.Millisecond)
	for p := range l.Partitions() {
		if l.OwnsOrWillOwn(n.id, p, m.storm.n) {
			continue
		}
		pushed := objectsIn(n, l, p)
		if len(pushed) == 0 {
			continue
		}
		for _, id := range l.Owners(p, m.storm.n) {
			for key, object := range pushed {
				m.merge(m.c.nodes[id], key, object)
			}
		}
		m.locks[n.id].Lock()
		if n.membership.Layout() == l {
			m.c.logger.Info("dropped a partition", "on", n.name(), "partition", p)
			n.store.set(func() {
				for key, object := range pushed {
					if slices.Equal(n.store.objects[key], object) {
						delete(n.store.objects, key)
					}
				}
			})
		}
		m.locks[n.id].Unlock()
	}
}

// gate is what a node does before it acknowledges a joint version.
func (m *mover) gate(n *memNode, version uint64) {
	m.pause(30 * time.Millisecond)
	m.c.set(func() { m.floor[n.id] = max(m.floor[n.id], version) })
	assert.NoError(m.t, n.serving().RaiseRingFloor(m.ctx, version), "raise the floor")
}

// change changes the ring to other members, or cancels that change.
func (m *mover) change(l *ring.Layout, result *ringResult) *ring.Layout {
	// Like the planner, never shrink the ring below n. A partition could then lose an owner without
	// gaining one, and nothing would transfer a write that only that owner has acknowledged.
	minMembers := max(m.storm.least(), min(m.storm.n, len(l.Members())))
	draw := func() (members []ring.Member, lost []ring.NodeID) {
		for len(members) < minMembers {
			members = nil
			for i, id := range m.c.ids {
				if m.intn(3) > 0 {
					members = append(members, ring.Member{ID: id, Name: fmt.Sprintf("n%d", i+1), Weight: 1})
				}
			}
		}
		for _, old := range l.Members() {
			if m.storm.loses() && len(lost) == 0 && m.intn(3) == 0 && !slices.ContainsFunc(members,
				func(n ring.Member) bool { return n.ID == old.ID }) {
				lost = append(lost, old.ID)
			}
		}
		return members, lost
	}
	must := func(l *ring.Layout, err error) *ring.Layout {
		require.NoError(m.t, err)
		return l
	}
	cancel := func(l *ring.Layout) *ring.Layout {
		result.cancels++
		back := must(l.CancelChange())
		m.spread(back, nil, func(n *memNode) { m.clear(n, back) })
		m.pause(200 * time.Millisecond)
		return back
	}
	begin := func(
		from *ring.Layout,
	) (filling *ring.Layout, lost []ring.NodeID, filled *sync.WaitGroup) {
		members, lost := draw()
		filling = must(from.BeginChange(members, lost))
		assert.Empty(m.t, filling.RegionsShrunkBelow(m.storm.n), "the planner would refuse this change")
		return filling, lost, m.spread(filling, lost, func(n *memNode) {
			m.pause(50 * time.Millisecond)
			m.fill(n, filling, true)
		})
	}
	filling, lost, filled := begin(l)
	for m.intn(4) == 0 { // another change takes its place
		m.pause(200 * time.Millisecond)
		if m.intn(2) == 0 {
			filled.Wait()
			joint := must(filling.AdvancePhase())
			m.spread(joint, lost, func(n *memNode) { m.gate(n, joint.Version()) })
			m.pause(200 * time.Millisecond)
			filling = joint
		}
		filling, lost, filled = begin(filling)
		result.amended++
	}
	if m.intn(5) == 0 {
		m.pause(200 * time.Millisecond)
		return cancel(filling)
	}
	filled.Wait()
	m.pause(100 * time.Millisecond)
	joint := must(filling.AdvancePhase())
	raiseFloor := func(l *ring.Layout) *sync.WaitGroup {
		return m.spread(l, lost, func(n *memNode) { m.gate(n, l.Version()) })
	}
	raised := raiseFloor(joint)
	for m.intn(4) == 0 { // a member that must acknowledge is down
		m.pause(200 * time.Millisecond)
		m.spread(must(joint.BumpVersion()), lost, nil)
		m.pause(200 * time.Millisecond)
		joint = must(must(joint.BumpVersion()).AdvancePhase())
		raised = raiseFloor(joint)
		result.retreats++
	}
	if m.intn(5) == 0 {
		m.pause(200 * time.Millisecond)
		return cancel(joint)
	}
	if !m.storm.noWait {
		raised.Wait()
	}
	for _, id := range m.c.ids {
		m.pause(10 * time.Millisecond)
		if !m.storm.noLast {
			m.fill(m.c.nodes[id], joint, true)
		}
	}
	stable := must(joint.AdvancePhase())
	m.spread(stable, lost, func(n *memNode) { m.clear(n, stable) })
	for _, id := range lost { // it is not dead after all, and hears of it late
		result.lost++
		m.group.Go(func() {
			time.Sleep(100 * time.Millisecond)
			m.pause(300 * time.Millisecond)
			m.adopt(m.c.nodes[id], stable)
			m.clear(m.c.nodes[id], stable)
		})
	}
	result.changes++
	m.pause(100 * time.Millisecond)
	return stable
}

// crash stops a node and brings it back as a new incarnation, with the same ring floor.
func (m *mover) crash(n *memNode) {
	old := n.serving()
	m.c.logger.Info("crashed", "on", n.name())
	m.c.set(func() { m.c.down[n.id], m.c.dead[n.id] = true, m.intn(2) == 0 })
	m.pause(50 * time.Millisecond)
	m.c.set(func() {
		n.start(Config{})
		assert.NoError(m.t, n.coordinator.RaiseRingFloor(m.ctx, m.floor[n.id]), "raise the floor after a start")
		m.c.down[n.id], m.c.dead[n.id] = false, false
	})
	m.c.logger.Info("restarted", "on", n.name())
	m.c.group.Go(old.Close)
}

// loses reports whether members that seem dead may be removed as lost. If one replica is enough for
// a write or a read, that replica may be the only one that has an acknowledged write, or the only
// one that lacks it.
func (s ringStorm) loses() bool { return !s.noLosses && s.n > 1 && s.r != 1 && s.w != 1 }

// least is the minimum number of members of the first ring, which may be below n.
func (s ringStorm) least() int {
	if s.linear {
		return 3 // else a majority of the old owners may need the one that was given up
	}
	return max(2, s.n/5*5)
}

func (s ringStorm) run(t *testing.T, seed uint64, files artifacts.Files) (result ringResult) {
	s.nodes, s.n = cmp.Or(s.nodes, 6), cmp.Or(s.n, 3)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, s.nodes)
		settings := request.Bucket{
			N: s.n, R: cmp.Or(s.r, request.Quorum), W: cmp.Or(s.w, request.Quorum), DW: cmp.Or(s.w, request.Quorum),
		}
		bucketName := stormKey(0).Bucket
		if s.linear {
			bucketName, settings.Linearizable = "locks", true
		}
		m, first := newMover(t, c, s, seed, bucketName, settings)
		chaos := rand.New(rand.NewPCG(seed, 0)) // under c.mu
		c.setFates(func(_, _ ring.NodeID, class string) fate {
			f := fate{
				delay: time.Duration(chaos.IntN(8000)) * time.Microsecond,
				back:  time.Duration(chaos.IntN(4000)) * time.Microsecond,
			}
			switch chaos.IntN(30) {
			case 0:
				f.dropRequest = true
			case 1:
				f.dropReply = true
			case 2, 3:
				f.delay += time.Duration(chaos.IntN(300)) * time.Millisecond
			case 4:
				f.twice = class != "coordinate" && class != "forwarded_batch"
			}
			return f
		})
		recorder := &check.Recorder{}
		stop, moved, crashed := make(chan struct{}), make(chan *ring.Layout, 1), make(chan struct{})
		over := func() bool {
			select {
			case <-stop:
				return true
			default:
				return false
			}
		}
		go func() {
			l := first
			for !over() {
				l = m.change(l, &result)
			}
			moved <- l
		}()
		go func() {
			defer close(crashed)
			for !over() {
				m.pause(300 * time.Millisecond)
				m.crash(c.nodes[c.ids[m.intn(s.nodes)]])
			}
		}()
		var clients sync.WaitGroup
		registers := newRegisterStorm(c, seed)
		if s.linear {
			recorder = &registers.ops
		}
		addRecordedFiles(files, c, recorder)
		for i := range s.clients {
			clients.Go(func() {
				if s.linear {
					registers.client(t, i)
					return
				}
				s.client(t, c, recorder, fmt.Sprint("c", i), rand.New(rand.NewPCG(seed, uint64(i+1))))
			})
		}
		clients.Wait()
		close(stop)
		last := <-moved
		<-crashed
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{} })
		m.group.Wait()
		time.Sleep(10 * time.Second)
		for _, n := range c.nodes {
			m.adopt(n, last)
		}
		c.layout = last
		if s.sloppy {
			c.deliver()
		}
		if !s.linear {
			result.stuck = s.final(t, c, recorder, last)
		}
		c.close()
		history := recorder.History()
		result.report = check.History(history)
		for _, o := range history {
			switch {
			case o.Kind == check.Read:
			case o.Outcome == check.OK:
				result.acked++
			default:
				result.failed++
			}
		}
	})
	return result
}

// final reads every key, twice, from all owners through each of two nodes, and compares what the
// owners hold.
func (s ringStorm) final(t *testing.T, c *cluster, recorder *check.Recorder, l *ring.Layout) error {
	for k := range s.keys {
		key := stormKey(k)
		for _, id := range c.ids[:2] {
			op := recorder.Invoke(check.Op{
				Client: "final", Key: key.Name, Kind: check.Read, Strict: true, Final: true,
			})
			got, err := c.nodes[id].coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
			if err != nil {
				return fmt.Errorf("final read: %w", err)
			}
			recorder.Return(op, func(o *check.Op) {
				answered(o, got.Object, got.Receipt.Required, got.Receipt.Replied)
			})
			time.Sleep(time.Second)
		}
		want := digestOf(c.nodes[l.Owners(l.Partition(key.Token), s.n)[0]].store.object(key))
		for _, id := range l.Owners(l.Partition(key.Token), s.n) {
			if digestOf(c.nodes[id].store.object(key)) != want {
				return fmt.Errorf("%s: owners differ after reads of all", key.Name)
			}
		}
	}
	return nil
}

func answered(o *check.Op, object vclock.Object, required, replied int) {
	o.Outcome, o.Values, o.ContextOut, o.Want, o.Acked = check.OK, values(object),
		tokenOf(object.Context()), required, replied
}

// tokenOf returns a context as a string for the checker. Equal contexts have equal strings.
func tokenOf(c vclock.Context) string {
	var w wire.Codec
	wireContext(&w, &c)
	return hex.EncodeToString(w.B)
}

// errCrashed is the result of a request whose node crashes. A real process would not respond. In a
// test the old coordinator still could, unaware of its successor's gate.
var errCrashed = errors.New("the node has crashed")

// client reads, writes and deletes with the context of what it saw, writes blindly, and reads one
// replica with what it knows.
func (s ringStorm) client(t *testing.T, c *cluster, recorder *check.Recorder, name string, r *rand.Rand) {
	contexts := make([]*vclock.Context, s.keys)
	for i := range s.ops {
		time.Sleep(time.Duration(r.IntN(40_000)) * time.Microsecond)
		k := r.IntN(s.keys)
		key := stormKey(k)
		c.mu.Lock()
		node := c.nodes[c.ids[r.IntN(len(c.ids))]]
		coordinator, down := node.coordinator, c.down[node.id]
		c.mu.Unlock()
		if down {
			continue
		}
		sloppy := No
		if s.sloppy && r.IntN(3) == 0 {
			sloppy = Yes
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		op := check.Op{
			Client: name, Node: string(node.id[30:]), Key: key.Name, Kind: check.Read,
			Sloppy: sloppy == Yes,
		}
		switch r.IntN(5) {
		case 0, 1: // write
			options, value := WriteOptions{EmptyContext: true, Sloppy: sloppy},
				text(fmt.Sprintf("%s-%d", name, i))
			op.Kind, op.Value, op.ContextIn, op.Strict = check.Put, string(value.Bytes),
				check.EmptyContext,
				sloppy == No
			if contexts[k] != nil && r.IntN(4) > 0 {
				options.EmptyContext, options.Context, op.ContextIn = false, contexts[k],
					tokenOf(*contexts[k])
				if r.IntN(5) == 0 {
					op.Kind, op.Value, value = check.Delete, "", request.Value{Delete: true}
				}
			}
			id := recorder.Invoke(op)
			put := coordinator.Put
			if r.IntN(3) == 0 {
				put = coordinator.putInBatch
			}
			got, err := put(ctx, key, value, options)
			if node.serving() != coordinator {
				err = errCrashed
			}
			recorder.Return(id, func(o *check.Op) {
				var e *request.Error
				switch {
				case err == nil:
					o.Outcome, o.ContextOut = check.OK, tokenOf(got.Context)
					o.Want, o.Acked, o.Fallbacks, o.WantDurable, o.Durable = got.Receipt.Required,
						got.Receipt.Acked, got.Receipt.Fallbacks, got.Receipt.Required,
						got.Receipt.Durable
				case errors.As(err, &e) && e.Outcome == api.NotApplied:
					o.Outcome = check.Fail
				}
			})
			if err == nil {
				contexts[k] = &got.Context
			}
		default:
			options := ReadOptions{Sloppy: sloppy}
			op.Strict, op.Minority = sloppy == No, s.r == 1
			if r.IntN(3) == 0 && contexts[k] != nil { // one replica, as new as what is known
				options.R, options.Session, op.Strict, op.ContextIn = 1, contexts[k], false,
					tokenOf(*contexts[k])
			}
			id := recorder.Invoke(op)
			get := coordinator.Get
			if r.IntN(3) == 0 {
				get = coordinator.getInBatch
			}
			got, err := get(ctx, key, options)
			if err == nil && node.serving() == coordinator {
				recorder.Return(id, func(o *check.Op) {
					answered(o, got.Object, got.Receipt.Required, got.Receipt.Replied)
					o.Fallbacks = got.Receipt.Fallbacks
					if got.Receipt.Lost && s.loses() { // a member that was given up had it alone
						o.ContextIn = ""
					}
				})
				context := got.Object.Context()
				contexts[k] = &context
			}
		}
		cancel()
	}
}

// The ring changes again and again while clients read and write through all nodes, members or not:
// nothing that was acknowledged is lost, no quorum read misses it or goes back in time.
func TestRingHistories(t *testing.T) {
	playRings(t, ringStorm{clients: 4, keys: 3, ops: 120}, 60)
}

// TestRingHistoriesOfRegisters does the same in a linearizable bucket.
func TestRingHistoriesOfRegisters(t *testing.T) {
	playRings(t, ringStorm{clients: 5, linear: true}, 40)
}

func TestSloppyRingHistories(t *testing.T) {
	race.SkipSlow(t)
	playRings(t, ringStorm{clients: 4, keys: 3, ops: 120, sloppy: true}, 40)
}

// The same with other replica counts, and other levels with r+w>n.
func TestRingHistoriesOfOtherQuorums(t *testing.T) {
	race.SkipSlow(t)
	for name, s := range map[string]ringStorm{
		"one replica":   {n: 1},
		"two replicas":  {n: 2},
		"five replicas": {n: 5, nodes: 9},
		"writes on all": {r: 1, w: request.All},
		"reads of all":  {r: request.All, w: 1},
	} {
		t.Run(name, func(t *testing.T) {
			s.clients, s.keys, s.ops = 4, 3, 120
			playRings(t, s, 8)
		})
	}
}

// The checker must find injected bugs in ring changes. Otherwise the other histories would prove
// nothing.
func TestRingHistoriesFindFaults(t *testing.T) {
	effort.Require(t, effort.Full)
	for name, s := range map[string]ringStorm{
		"no last exchange":       {noLast: true},
		"members are not waited": {noWait: true},
		"filled from one source": {oneOld: true},
	} {
		t.Run(name, func(t *testing.T) {
			s.clients, s.keys, s.ops = 4, 3, 120
			for seed := range uint64(1000) {
				if r := s.run(t, seed, artifacts.Files{}); len(r.report.Violations) > 0 {
					t.Logf("seed %d: %v", seed, r.report.Violations[0].Rule)
					return
				}
			}
			t.Error("not found in 1000 histories")
		})
	}
}

func playRings(t *testing.T, s ringStorm, seeds uint64) {
	seeds = effort.Pick((seeds+7)/8, seeds)
	var all ringResult
	playSeeds(t, seeds, func(seed uint64, files artifacts.Files) {
		r := s.run(t, seed, files)
		require.Empty(t, r.report.Violations, "seed %d: %v", seed, r.report)
		require.NoError(t, r.stuck, "seed %d", seed)
		all.changes, all.cancels, all.lost = all.changes+r.changes, all.cancels+r.cancels, all.lost+
			r.lost
		all.retreats += r.retreats
		all.amended += r.amended
		all.acked, all.failed = all.acked+r.acked, all.failed+r.failed
	})
	t.Logf("%d changes, %d cancelled, %d amended, %d steps back, %d with a member given up; %d writes acknowledged, %d not",
		all.changes, all.cancels, all.amended, all.retreats, all.lost, all.acked, all.failed)
	if !effort.AtLeast(effort.Full) {
		return // too few seeds to say how often things happen
	}
	usual := s.n == 0 && s.w == 0 && !s.linear // else more depends on each node
	assert.GreaterOrEqual(t, all.changes, int(seeds), "ring changes")
	assert.GreaterOrEqual(t, all.cancels, int(seeds)/4, "cancellations")
	assert.GreaterOrEqual(t, all.retreats, int(seeds)/4, "retreats")
	assert.GreaterOrEqual(t, all.amended, int(seeds)/8, "amended changes")
	// With w=all, about 30 % of the writes fail, and the share varies from run to run.
	assert.GreaterOrEqual(t, all.acked, all.failed, "acknowledged writes")
	if usual {
		assert.GreaterOrEqual(t, all.lost, int(seeds)/8, "losses")
		assert.GreaterOrEqual(t, all.acked, 5*all.failed, "acknowledged writes")
	}
}
