package quorum

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/artifacts"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// playSeeds plays one random history for each seed, and ends the test at the first that fails. A seed does
// not determine the order of goroutines, so it then saves the files that play has added.
func playSeeds(t *testing.T, seeds uint64, play func(seed uint64, files artifacts.Files)) {
	t.Helper()
	var files artifacts.Files
	defer func() { files.SaveIfFailed(t) }()
	for seed := range seeds {
		files = artifacts.Files{}
		play(seed, files)
		require.False(t, t.Failed(), "seed %d failed", seed)
	}
}

// opSet is a set of write ids below 512.
type opSet [8]uint64

func (s *opSet) add(i int)          { s[i/64] |= 1 << (i % 64) }
func (s opSet) has(i int) bool      { return s[i/64]&(1<<(i%64)) != 0 }
func (s opSet) union(o opSet) opSet { return s.merge(o, func(a, b uint64) uint64 { return a | b }) }
func (s opSet) minus(o opSet) opSet {
	return s.merge(o, func(a, b uint64) uint64 { return a &^ b })
}

func (s opSet) merge(o opSet, f func(a, b uint64) uint64) opSet {
	for i := range s {
		s[i] = f(s[i], o[i])
	}
	return s
}

func (s opSet) String() string {
	var ids []int
	for id := range 64 * len(s) {
		if s.has(id) {
			ids = append(ids, id)
		}
	}
	return fmt.Sprint(ids)
}

// written is one write of a history, with the writes that it must replace and its outcome.
type written struct {
	key         int
	past        opSet
	outcome     api.Outcome // "" = acknowledged
	invoke, ret int         // order of events; an unknown write never returns
	// fallback replicas stored it, so readers may miss it until hinted handoff
	late bool
}

// seen is one read: the values returned, and all writes that they replaced.
type seen struct {
	key         int
	shown, inc  opSet
	invoke, ret int
	quorum      bool // not a read of a single replica, nor one that rests on fallback replicas
}

// history records what clients did and saw, and checks it.
type history struct {
	mu     sync.Mutex
	clock  int
	writes []written
	reads  []seen
	bad    []error
}

func (h *history) fault(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.bad = append(h.bad, fmt.Errorf(format, args...))
}

func (h *history) tick() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	return h.clock
}

func (h *history) begin(key int, past opSet) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	h.writes = append(h.writes, written{key: key, past: past, outcome: api.Unknown, invoke: h.clock})
	return len(h.writes) - 1
}

func (h *history) end(id int, outcome api.Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	h.writes[id].outcome, h.writes[id].ret = outcome, h.clock
}

// delay records that fallback replicas stored a write.
func (h *history) delay(id int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.writes[id].late = true
}

func (h *history) past(id int) opSet {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.writes[id].past
}

// read records the result of a read. The bytes of a value are the ID of its write.
func (h *history) read(key, invoke int, o vclock.Object, quorum bool) opSet {
	var shown, inc opSet
	for _, s := range o.Siblings {
		id, err := strconv.Atoi(string(s.Value))
		if err != nil {
			h.fault("a value that nobody wrote: %q", s.Value)
			continue
		}
		if shown.has(id) {
			h.fault("write %d is shown twice", id)
		}
		shown.add(id)
		inc = inc.union(h.past(id))
	}
	if stale := shown.minus(shown.minus(inc)); stale != (opSet{}) {
		h.fault("key %d: shows %v beside writes that replaced them", key, stale)
	}
	inc = inc.union(shown)
	ret := h.tick()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reads = append(h.reads, seen{key, shown, inc, invoke, ret, quorum})
	return inc
}

// save writes one line for each operation.
func (h *history) save(w io.Writer) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	var text []byte
	for id, o := range h.writes {
		text = fmt.Appendf(text, "write %d: key=%d invoke=%d return=%d outcome=%q late=%v replaces=%v\n", id, o.key, o.invoke, o.ret, o.outcome, o.late, o.past)
	}
	for _, o := range h.reads {
		text = fmt.Appendf(text, "read: key=%d invoke=%d return=%d quorum=%v shown=%v\n", o.key, o.invoke, o.ret, o.quorum, o.shown)
	}
	_, err := w.Write(text)
	return err
}

// check is the checker for lost updates and exact siblings, for reads that miss acknowledged
// writes, and for reads that go back in time. final is the last read of each key.
func (h *history) check(final []opSet, finalInc []opSet) error {
	bad := h.bad
	for id, w := range h.writes {
		switch c := finalInc[w.key]; {
		case w.outcome == "" && !c.has(id):
			bad = append(bad, fmt.Errorf("lost: acknowledged write %d of key %d", id, w.key))
		case w.outcome == api.NotApplied && c.has(id):
			bad = append(bad, fmt.Errorf("dishonest: write %d of key %d was answered not applied", id, w.key))
		}
		if w.outcome == "" {
			if zombies := w.past.minus(w.past.minus(final[w.key])); zombies != (opSet{}) {
				bad = append(bad, fmt.Errorf("zombies: key %d still shows %v, which write %d replaced", w.key, zombies, id))
			}
		}
		for _, r := range h.reads {
			if r.key != w.key || !r.quorum {
				continue
			}
			if w.outcome == "" && !w.late && r.invoke > w.ret && !r.inc.has(id) {
				bad = append(bad, fmt.Errorf("missed: a quorum read of key %d began after write %d was acknowledged", w.key, id))
			}
			if w.outcome == api.NotApplied && r.shown.has(id) {
				bad = append(bad, fmt.Errorf("dishonest: write %d was answered not applied, and shown", id))
			}
		}
	}
	for i, a := range h.reads {
		for _, b := range h.reads[i+1:] {
			if a.key == b.key && a.quorum && b.quorum && a.ret < b.invoke &&
				a.inc.minus(b.inc) != (opSet{}) {
				bad = append(bad, fmt.Errorf("back in time: a later read of key %d misses %v", a.key, a.inc.minus(b.inc)))
			}
		}
	}
	return errors.Join(bad...)
}

// storm describes one random history.
type storm struct {
	nodes, clients, keys, ops int
	planted                   func(c *cluster) // a fault that the checker must find
	// likewise: contexts of writes cover siblings that the writer was not shown
	wide bool
	// half of the requests are sloppy, and two nodes are down at a time
	sloppy bool
}

// run plays one random history in virtual time: concurrent clients through all nodes, slow, lost,
// doubled and reordered messages, nodes that crash and come back as new incarnations. It returns
// what the checker says.
func (s storm) run(t *testing.T, seed uint64, files artifacts.Files) (acked, failed int, err error) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, s.nodes)
		if s.planted != nil {
			s.planted(c)
		}
		h := &history{}
		files["history.txt"] = h.save
		files["log.txt"] = c.saveLog
		chaos := rand.New(rand.NewPCG(seed, 0)) // under c.mu, which fates is called with
		c.setFates(func(_, _ ring.NodeID, class string) fate {
			f := fate{
				delay: time.Duration(chaos.IntN(8000)) * time.Microsecond,
				back:  time.Duration(chaos.IntN(4000)) * time.Microsecond,
			}
			switch chaos.IntN(40) {
			case 0:
				f.dropRequest = true
			case 1:
				f.dropReply = true
			case 2, 3:
				// the one message that is not a merge; a stream never doubles it
				f.twice = class != "coordinate" && class != "forwarded_batch"
			case 4:
				f.delay += 200 * time.Millisecond
			}
			return f
		})
		var clients sync.WaitGroup
		for i := range s.clients {
			clients.Go(func() { s.client(t, c, h, rand.New(rand.NewPCG(seed, uint64(i+1)))) })
		}
		stop := make(chan struct{})
		crashed := make(chan struct{})
		go func() { s.crashes(c, rand.New(rand.NewPCG(seed, 999)), stop); close(crashed) }()
		clients.Wait()
		close(stop)
		<-crashed
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{} })
		time.Sleep(10 * time.Second) // late messages, breakers
		if s.sloppy {
			c.deliver()
		}
		final, inc := make([]opSet, s.keys), make([]opSet, s.keys)
		for k := range s.keys {
			for range 2 { // the second one sees what the first one repaired
				key := stormKey(k)
				invoke := h.tick()
				got, err := c.nodes[c.ids[0]].coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
				require.NoError(t, err)
				inc[k], final[k] = h.read(k, invoke, got.Object, true),
					h.reads[len(h.reads)-1].shown
				time.Sleep(time.Second)
			}
		}
		c.close()
		for k := range s.keys {
			owners := c.owners(stormKey(k))[:3]
			for _, n := range owners[1:] {
				if digestOf(n.store.object(stormKey(k))) != digestOf(owners[0].store.object(stormKey(k))) {
					h.fault("key %d: replicas differ after a read of all", k)
				}
			}
		}
		err = h.check(final, inc)
		for _, w := range h.writes {
			if w.outcome == "" {
				acked++
			} else {
				failed++
			}
		}
	})
	return acked, failed, err
}

func stormKey(k int) ring.Key { return ring.NewKey("storm", fmt.Sprint("key", k)) }

// client reads, writes with the context of what it saw, writes blindly, reads with a session.
func (s storm) client(t *testing.T, c *cluster, h *history, r *rand.Rand) {
	contexts, incs := make([]*vclock.Context, s.keys), make([]opSet, s.keys)
	sessions, known := make([]vclock.Context, s.keys), make([]opSet, s.keys)
	for range s.ops {
		time.Sleep(time.Duration(r.IntN(10_000)) * time.Microsecond)
		k := r.IntN(s.keys)
		c.mu.Lock()
		node := c.nodes[c.ids[r.IntN(len(c.ids))]]
		coordinator, down := node.coordinator, c.down[node.id]
		c.mu.Unlock()
		if down {
			continue
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		note := func(context vclock.Context, inc opSet) {
			sessions[k] = vclock.Context{
				Clock: sessions[k].Clock.Join(context.Clock),
				Time:  max(sessions[k].Time, context.Time),
			}
			known[k] = known[k].union(inc)
		}
		var sloppy BoolOverride
		if s.sloppy && r.IntN(2) == 0 {
			sloppy = Yes
		}
		switch r.IntN(4) {
		case 0, 1: // write
			options, past := WriteOptions{EmptyContext: true}, opSet{}
			if contexts[k] != nil && r.IntN(4) > 0 {
				options, past = WriteOptions{Context: contexts[k]}, incs[k]
			}
			options.ReturnValue, options.Sloppy = s.wide, sloppy
			id := h.begin(k, past)
			put := coordinator.Put
			if r.IntN(3) == 0 {
				put = coordinator.putInBatch
			}
			got, err := put(ctx, stormKey(k), text(strconv.Itoa(id)), options)
			if err != nil {
				var e *request.Error
				if errors.As(err, &e) && e.Outcome == api.NotApplied {
					h.end(id, api.NotApplied)
				}
				break
			}
			past.add(id)
			if s.wide {
				got.Context = got.Object.Context()
			}
			contexts[k], incs[k] = &got.Context, past
			if sloppy == Yes && got.Receipt.Fallbacks > 0 {
				h.delay(id)
			}
			h.end(id, "")
			note(got.Context, past)
		case 2: // quorum read
			invoke := h.tick()
			get := coordinator.Get
			if r.IntN(3) == 0 {
				get = coordinator.getInBatch
			}
			got, err := get(ctx, stormKey(k), ReadOptions{Sloppy: sloppy})
			if err == nil {
				context := got.Object.Context()
				contexts[k], incs[k] = &context,
					h.read(k, invoke, got.Object, got.Receipt.Fallbacks == 0)
				note(context, incs[k])
			}
		case 3: // one replica, but as new as the session
			invoke, session, want := h.tick(), sessions[k], known[k]
			get := coordinator.Get
			if r.IntN(3) == 0 {
				get = coordinator.getInBatch
			}
			got, err := get(ctx, stormKey(k), ReadOptions{R: 1, Session: &session, Sloppy: sloppy})
			if err == nil {
				inc := h.read(k, invoke, got.Object, false)
				if missing := want.minus(inc); missing != (opSet{}) {
					h.fault("session read of key %d misses %v", k, missing)
				}
				note(got.Object.Context(), inc)
			}
		}
		cancel()
	}
}

// crashes stops one node at a time, or two in a sloppy storm, and restarts them as new incarnations
// with the same stores. It occasionally hands off hints.
func (s storm) crashes(c *cluster, r *rand.Rand, stop chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(20+r.IntN(60)) * time.Millisecond):
		}
		away := []ring.NodeID{c.ids[r.IntN(len(c.ids))]}
		if s.sloppy {
			if second := c.ids[r.IntN(len(c.ids))]; second != away[0] {
				away = append(away, second)
			}
		}
		c.set(func() {
			for _, id := range away {
				c.logger.Info("crashed", "on", c.nodes[id].name())
				c.down[id], c.dead[id] = true, r.IntN(2) == 0
			}
		})
		time.Sleep(time.Duration(10+r.IntN(60)) * time.Millisecond)
		for _, id := range away {
			node := c.nodes[id]
			old := node.coordinator
			c.set(func() {
				node.start(Config{})
				c.logger.Info("restarted", "on", node.name())
				c.down[id], c.dead[id] = false, false
			})
			c.group.Go(old.Close)
		}
		if s.sloppy && r.IntN(3) == 0 {
			c.deliver()
		}
	}
}

func TestHistories(t *testing.T) {
	acked, failed := 0, 0
	seeds := effort.Pick[uint64](50, 150)
	playSeeds(t, seeds, func(seed uint64, files artifacts.Files) {
		a, f, err := storm{nodes: 3 + int(seed%3), clients: 4, keys: 2, ops: 25}.run(t, seed, files)
		acked, failed = acked+a, failed+f
		require.NoError(t, err, "seed %d", seed)
	})
	t.Logf("%d writes acknowledged, %d not", acked, failed)
	assert.GreaterOrEqual(t, acked, 9*failed, "acknowledged writes")
}

// Fallback replicas affect only what readers may miss. No acknowledged write is lost, no replaced
// version reappears, and strict requests keep their guarantees among sloppy ones.
func TestSloppyHistories(t *testing.T) {
	seeds := effort.Pick[uint64](20, 100)
	acked, failed, fallbacks, reads := 0, 0, 0, 0
	playSeeds(t, seeds, func(seed uint64, files artifacts.Files) {
		s := storm{nodes: 4 + int(seed%3), clients: 4, keys: 2, ops: 25, sloppy: true}
		var nodes map[ring.NodeID]*memNode
		s.planted = func(c *cluster) { nodes = c.nodes }
		a, f, err := s.run(t, seed, files)
		for _, n := range nodes {
			fallbacks += n.events.count(EventFallbackWrite)
			reads += n.events.count(EventFallbackRead)
		}
		acked, failed = acked+a, failed+f
		require.NoError(t, err, "seed %d", seed)
	})
	t.Logf("%d writes acknowledged, %d not; fallback replicas took %d and answered reads %d times", acked, failed, fallbacks, reads)
	if effort.AtLeast(effort.Full) {
		assert.GreaterOrEqual(t, acked, 5*failed, "acknowledged writes")
		assert.GreaterOrEqual(t, fallbacks, 100, "writes to fallback replicas")
		assert.GreaterOrEqual(t, reads, 10, "reads from fallback replicas")
	}
}

// The checker finds planted faults; a checker that finds nothing proves nothing.
func TestHistoriesFindPlantedFaults(t *testing.T) {
	faults := map[string]storm{
		"a dot is issued twice": {planted: func(c *cluster) {
			for _, n := range c.nodes {
				n.coordinator.config.Incarnation = 7
			}
		}},
		"two replicas forget writes": {planted: func(c *cluster) {
			for _, id := range c.ids[:2] {
				c.nodes[id].coordinator.store.Local = forgetful{c.nodes[id].store}
			}
		}},
		"a write's context covers what its writer was not shown": {wide: true},
	}
	for name, s := range faults {
		t.Run(name, func(t *testing.T) {
			s.nodes, s.clients, s.keys, s.ops = 3, 4, 1, 25
			for seed := range uint64(60) {
				if _, _, err := s.run(t, seed, artifacts.Files{}); err != nil {
					return
				}
			}
			t.Error("not found in 60 histories")
		})
	}
}

// forgetful acknowledges merges without storing them.
type forgetful struct{ *memStore }

func (forgetful) MergeWrite(ring.Key, []byte) (bool, error) { return false, nil }
