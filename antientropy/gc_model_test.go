package antientropy

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// collectModel is a cluster with clients and faults, and a record of the guarantees given to
// clients.
type collectModel struct {
	*modelCluster
	rand    *rand.Rand
	keys    []ring.Key
	written map[event]*version
	late    []lateWrite
	old     map[ring.NodeID]oldState
	history []string
	// held during actions other than message delivery; not a mutex, because virtual time must be
	// able to advance
	one    chan struct{}
	values int
}

// event identifies a write. Dots are counted per key.
type event struct {
	key ring.Key
	dot vclock.Dot
}

// version is one write, and what is known of it.
type version struct {
	value    string // "" = a delete
	acked    bool   // on one disk or two
	replaced bool   // superseded by some write, acknowledged or not
	deleted  bool   // a write that replaces it was acknowledged by all owners
}

// lateWrite is a replica write that has not arrived yet, and may never.
type lateWrite struct {
	key    ring.Key
	object []byte
	to     *modelNode
}

type oldState struct {
	data  map[ring.Key][]byte
	marks map[ring.ReplicaGroup]storage.Timestamps
}

func newCollectModel(t testing.TB, nodes, replicas int, seed uint64) *collectModel {
	w := &collectModel{
		modelCluster: newModelCluster(t, nodes, nil), rand: rand.New(rand.NewPCG(seed, 1)),
		one: make(chan struct{}, 1), written: make(map[event]*version),
		old: make(map[ring.NodeID]oldState),
	}
	// Three keys, of which two are in one partition.
	w.keys = []ring.Key{key}
	for i := 0; len(w.keys) < 2; i++ {
		if k := ring.NewKey("b", fmt.Sprint(i)); w.layout.Partition(k.Token) == w.layout.Partition(key.Token) {
			w.keys = append(w.keys, k)
		}
	}
	w.keys = append(w.keys, ring.NewKey("b", "elsewhere"))
	for _, id := range w.ids {
		w.nodes[id].store.SetReplicas(replicas)
		w.nodes[id].skew = time.Duration(w.rand.IntN(6000)-3000) * time.Millisecond
	}
	return w
}

func (w *collectModel) note(format string, args ...any) {
	w.history = append(w.history, time.Now().Format("05.000 ")+fmt.Sprintf(format, args...))
}

func (w *collectModel) node() *modelNode { return w.nodes[w.ids[w.rand.IntN(len(w.ids))]] }
func (w *collectModel) key() ring.Key {
	return w.keys[w.rand.IntN(len(w.keys))]
}

func (w *collectModel) serves(g *modelNode, k ring.Key) bool {
	g.store.Lock()
	defer g.store.Unlock()
	return !g.store.Recovering[g.store.Group(k)]
}

// writeOn writes or deletes a key on one node. It returns the resulting object and the new version.
func (w *collectModel) writeOn(g *modelNode, k ring.Key, value string) (o vclock.Object, dot vclock.Dot) {
	if w.rand.IntN(4) == 0 {
		o = g.store.AddSibling(k, value)
	} else {
		o = g.store.Write(k, value)
	}
	for _, s := range o.Siblings {
		if w.written[event{k, s.Dot}] == nil && s.Dot.Actor == g.store.Actor {
			dot = s.Dot
			w.written[event{k, dot}] = &version{value: value}
		}
	}
	if dot.Counter == 0 {
		w.t.Fatalf("a dot was issued twice: %+v", o)
	}
	return o, dot
}

// write has an owner coordinate a write, of which any part may fail.
func (w *collectModel) write(value string) {
	k := w.key()
	owners := w.owners(k)
	g := owners[w.rand.IntN(len(owners))]
	if g.down || !w.serves(g, k) {
		return
	}
	o, dot := w.writeOn(g, k, value)
	b := vclock.AppendObject(nil, o)
	acks := []*modelNode{g}
	owned := 1
	for _, to := range owners {
		if to == g {
			continue
		}
		switch fate := w.rand.IntN(6); {
		case to.down:
			g.store.Hint(to.id, k, nil)
			if others := w.others(k); fate < 4 && len(others) > 0 {
				if fallback := others[w.rand.IntN(len(others))]; !fallback.down {
					fallback.store.Hint(to.id, k, b)
					acks = append(acks, fallback)
				}
			}
		case fate == 0: // lost
		case fate == 1:
			w.late = append(w.late, lateWrite{k, b, to})
		default:
			if to.store.Merge(k, b) == nil {
				acks = append(acks, to)
				owned++
			}
		}
	}
	v, need := w.written[event{k, dot}], 1+w.rand.IntN(2)
	v.acked = len(acks) >= need
	if v.acked {
		w.rand.Shuffle(len(acks), func(i, j int) { acks[i], acks[j] = acks[j], acks[i] })
		for _, a := range acks[:need] {
			a.store.Sync(func(error) {})
		}
	}
	everywhere := owned == len(owners) && w.rand.IntN(2) == 0
	if everywhere {
		for _, o := range owners {
			o.store.Sync(func(error) {})
		}
	}
	for e, other := range w.written {
		if e.key == k && e.dot != dot && o.Clock.Contains(e.dot) && !slices.ContainsFunc(o.Siblings,
			func(s vclock.Sibling) bool { return s.Dot == e.dot }) {
			other.replaced = true
			other.deleted = other.deleted || everywhere
		}
	}
	w.note("%s writes %q to %s, %d acks, %d of owners, as %v", name(g), value, k.Name, len(acks), owned, dot)
}

func name(g *modelNode) string { return "n" + string(g.id[31:]) }

// arrive delivers a delayed write, possibly not for the first time.
func (w *collectModel) arrive() {
	if len(w.late) == 0 {
		return
	}
	i := w.rand.IntN(len(w.late))
	l := w.late[i]
	if l.to.down {
		return
	}
	err := l.to.store.Merge(l.key, l.object)
	w.note("a late write of %s arrives at %s: %v", l.key.Name, name(l.to), err)
	if w.rand.IntN(3) > 0 {
		w.late = slices.Delete(w.late, i, i+1)
	}
}

// disturbed injects message failures and concurrent actions, and may cancel ctx.
func (w *collectModel) disturbed(cancel func(), busy ...*modelNode) {
	calm, crash := w.rand.IntN(2) == 0, w.rand.IntN(40)
	quick := w.quick(busy)
	names := slices.Sorted(maps.Keys(quick))
	w.interfere = func(envelope) interference {
		w.one <- struct{}{}
		defer func() { <-w.one }()
		if w.rand.IntN(4) == 0 {
			quick[names[w.rand.IntN(len(names))]]()
		}
		crash--
		if crash == 0 && !calm {
			cancel()
		}
		if calm || w.rand.IntN(12) > 0 {
			return interference{}
		}
		return [...]interference{
			{lost: true}, {answerLost: true}, {twice: true}, {held: true}, {takes: time.Second},
		}[w.rand.IntN(5)]
	}
}

// under runs f with disturbed messages.
func (w *collectModel) under(f func(ctx context.Context), busy ...*modelNode) (crashed bool) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	w.disturbed(cancel, busy...)
	f(ctx)
	w.interfere = nil
	return ctx.Err() != nil
}

func (w *collectModel) crash(g *modelNode) {
	g.store.Crash(w.actor())
	g.start(nil)
	w.note("%s crashes", name(g))
}

// quick holds the actions that need no messages, and may therefore run while messages are in
// flight. They do not stop busy nodes.
func (w *collectModel) quick(busy []*modelNode) map[string]func() {
	idle := func() *modelNode {
		if g := w.node(); !g.down && !slices.Contains(busy, g) {
			return g
		}
		return nil
	}
	return map[string]func(){
		"write": func() {
			w.values++
			w.write(fmt.Sprint("v", w.values))
		},
		"delete": func() { w.write("") },
		"late":   w.arrive,
		"time":   func() { time.Sleep(time.Duration(w.rand.IntN(5000)) * time.Millisecond) },
		"drop": func() {
			if g := idle(); g != nil {
				g.gc.DropCollected(context.Background())
				left, _ := g.store.Snapshot()
				w.note("%s drops what was collected, %d objects left", name(g), len(left))
			}
		},
		"crash": func() {
			if g := idle(); g != nil {
				w.crash(g)
			}
		},
		"down": func() {
			if g := idle(); g != nil && w.rand.IntN(2) == 0 {
				w.setDown(g.id, true)
				w.note("%s is down", name(g))
			}
		},
		"up": func() { // nothing is collected while one is down
			for _, id := range w.ids {
				w.setDown(id, false)
			}
			w.note("all are up")
		},
		"snapshot": func() {
			g := w.node()
			data, timestamps := g.store.Snapshot()
			w.old[g.id] = oldState{data, timestamps}
		},
		"restore": func() {
			if g := idle(); g != nil && w.rand.IntN(4) == 0 {
				w.restore(g)
			}
		},
	}
}

func (w *collectModel) actions() map[string]func() {
	actions := w.quick(nil)
	actions["late message"] = func() {
		w.deliverHeld()
		w.note("late messages arrive")
	}
	actions["hints"] = func() {
		g := w.node()
		if g.down {
			return
		}
		g.hints.NodeConnected()
		before := g.left()
		w.under(g.deliver, g)
		w.note("%s delivers hints: %d before, %d after", name(g), before, g.left())
	}
	collect := func() {
		g := w.owners(w.key())[0]
		if g.down {
			return
		}
		// usually leaves something old enough to collect
		time.Sleep(time.Duration(w.rand.IntN(4)) * time.Second)
		before := len(g.store.TimestampSteps)
		w.note("%s collects", name(g))
		crashed := w.under(g.gc.RunRounds, g)
		w.note("%s has collected: %v, blocker %q", name(g), g.store.TimestampSteps[before:], g.blocker())
		if crashed {
			w.crash(g)
		}
	}
	exchange := func() {
		k := w.key()
		owners := w.owners(k)
		a, b := owners[w.rand.IntN(len(owners))], owners[w.rand.IntN(len(owners))]
		if a == b || a.down || b.down {
			return
		}
		w.under(func(ctx context.Context) {
			w.note("%s exchanges with %s", name(a), name(b))
			why := a.syncGroupsForGC(ctx, b.id, []ring.ReplicaGroup{a.store.Group(k)})
			w.note("%s has exchanged with %s: %v", name(a), name(b), why)
		}, a)
	}
	for i := range 3 { // repetition increases the probability
		actions[fmt.Sprint("collect ", i)] = collect
		actions[fmt.Sprint("exchange ", i)] = exchange
		actions[fmt.Sprint("up ", i)] = actions["up"]
		actions[fmt.Sprint("write ", i)] = actions["write"]
		actions[fmt.Sprint("delete ", i)] = actions["delete"]
	}
	return actions
}

// restore rolls back the disk of one node at a time, if other nodes have what it loses.
func (w *collectModel) restore(g *modelNode) {
	old, ok := w.old[g.id]
	for _, o := range w.nodes {
		o.store.Lock()
		ok = ok && len(o.store.Recovering) == 0
		o.store.Unlock()
	}
	for e, v := range w.written {
		ok = ok && (!v.acked || v.replaced || v.value == "" || w.somewhere(e.dot, e.key, g))
	}
	if !ok {
		return
	}
	var known []ring.ReplicaGroup
	for _, k := range w.keys {
		if slices.Contains(w.owners(k), g) {
			known = append(known, g.store.Group(k))
		}
	}
	g.store.Restore(old.data, old.marks, w.actor(), known)
	g.start(nil)
	w.note("%s is rolled back", name(g))
}

// check verifies the nodes' data against the guarantees.
func (w *collectModel) check() error {
	for _, k := range w.keys {
		for _, g := range w.owners(k) {
			if !w.serves(g, k) {
				continue
			}
			for _, s := range g.store.Object(k).Siblings {
				v := w.written[event{k, s.Dot}]
				switch {
				case v == nil || v.value != string(s.Value):
					return fmt.Errorf("phantom: %s holds %q of %v in %s", name(g), s.Value, s.Dot, k.Name)
				case v.deleted && !s.Tombstone:
					return fmt.Errorf("zombie: %s shows %q of %s, which was deleted on all owners", name(g), v.value, k.Name)
				}
			}
		}
	}
	for e, v := range w.written {
		if v.acked && !v.replaced && v.value != "" && !w.somewhere(e.dot, e.key, nil) {
			return fmt.Errorf("lost: %q of %s is nowhere, as %v", v.value, e.key.Name, e.dot)
		}
	}
	return nil
}

// somewhere reports whether an owner's store or a fallback replica's hint holds a version. It can
// exclude one node, and then considers only what is on the disks of the others.
func (w *collectModel) somewhere(d vclock.Dot, k ring.Key, but *modelNode) bool {
	holds := func(o vclock.Object) bool {
		return slices.ContainsFunc(o.Siblings, func(s vclock.Sibling) bool { return s.Dot == d })
	}
	owners := w.owners(k)
	for _, g := range w.nodes { // a round may be changing them
		g.store.Lock()
		defer g.store.Unlock()
	}
	for _, g := range owners {
		if _, dirty := g.store.Unsynced[k]; g != but && holds(g.store.Object(k)) &&
			(but == nil || !dirty) {
			return true
		}
	}
	for _, g := range w.nodes {
		for _, of := range g.store.Hints {
			if h := of[k]; g != but && h != nil && h.Object != nil {
				if o, err := vclock.DecodeObject(h.Object); err != nil || holds(o) {
					return err == nil
				}
			}
		}
	}
	return false
}

// settle ends all faults, and completes all pending work.
func (w *collectModel) settle() error {
	ctx := context.Background()
	w.interfere, w.late, w.held = nil, slices.Clone(w.late), nil
	for _, g := range w.nodes {
		g.down = false
		g.hints.NodeConnected()
	}
	for range 5 {
		time.Sleep(20 * time.Second)
		for _, id := range w.ids {
			w.nodes[id].deliver(ctx)
		}
		for _, a := range w.ids {
			for _, b := range w.ids {
				if a != b {
					if _, err := w.nodes[a].exchangeWithPeer(ctx, b, roleOwner, nil, nil); err != nil {
						return err
					}
				}
			}
		}
		for _, id := range w.ids {
			w.nodes[id].round(ctx)
		}
		if err := w.check(); err != nil {
			return err
		}
	}
	for _, l := range w.late {
		if err := l.to.store.Merge(l.key, l.object); err != nil && !message.IsCollected(err) {
			return err
		}
		if err := w.check(); err != nil {
			return fmt.Errorf("in the end a late write arrives at %s: %w", name(l.to), err)
		}
	}
	return w.settled()
}

// settled checks the state after all pending work is complete.
func (w *collectModel) settled() error {
	for _, g := range w.nodes {
		if g.left() != 0 || len(g.store.Recovering) != 0 {
			s := g.hints.Status()
			return fmt.Errorf("%s has %d hints left (%+v), %d replica groups not serving", name(g), g.left(), s, len(g.store.Recovering))
		}
	}
	for _, k := range w.keys {
		owners := w.owners(k)
		if len(w.late) == 0 {
			for _, g := range owners[1:] {
				if !slices.Equal(g.store.Objects[k], owners[0].store.Objects[k]) {
					return fmt.Errorf("diverged: %s is %+v on %s, %+v on %s", k.Name,
						g.store.Object(k), name(g),
						owners[0].store.Object(k), name(owners[0]))
				}
			}
			if _, ok := owners[0].store.Object(k).CollectableAt(); ok &&
				owners[0].store.Objects[k] != nil {
				return fmt.Errorf("%s is not collected: %+v, timestamps %+v, %q", k.Name,
					owners[0].store.Object(k), owners[0].store.GroupTimestamps, owners[0].blocker())
			}
		}
		for e, v := range w.written {
			if e.key != k || !v.acked || v.replaced || v.value == "" {
				continue
			}
			for _, g := range owners {
				if !slices.Contains(g.store.Values(k), v.value) {
					return fmt.Errorf("lost: %s does not hold %q of %s, %v", name(g), v.value, k.Name, e.dot)
				}
			}
		}
	}
	return nil
}

// play runs random actions, and then settles.
func (w *collectModel) play(steps int) error {
	actions := w.actions()
	names := slices.Sorted(maps.Keys(actions))
	for range steps {
		actions[names[w.rand.IntN(len(names))]]()
		if err := w.check(); err != nil {
			return err
		}
	}
	return w.settle()
}

// Random histories on three to five nodes: writes, deletes, delayed writes, hints, exchanges and
// garbage collection rounds, with lost, delayed and duplicated messages, crashes, downtime and disk
// rollbacks.
func TestCollectModel(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		nodes, seed, steps := rapid.IntRange(3, 5).Draw(rt, "nodes"),
			rapid.Uint64().Draw(rt, "seed"),
			rapid.IntRange(20, 150).Draw(rt, "steps")
		replicas := rapid.IntRange(2, nodes).Draw(rt, "replicas")
		var history []string
		var err error
		synctest.Test(t, func(t *testing.T) {
			w := newCollectModel(t, nodes, replicas, seed)
			err = w.play(steps)
			history = w.history
		})
		if err != nil {
			rt.Fatalf("%v\n%s", err, strings.Join(history, "\n"))
		}
	})
}
