package antientropy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// ringModel is a collectModel with ring changes. All nodes learn a layout at the same time. Once
// the joint version is acknowledged, messages from earlier versions no longer arrive.
type ringModel struct {
	*collectModel
	all      []ring.Member
	replicas int
	acked    uint64
	changes  int // that completed
}

const ringModelPartitions = 16

func newRingModel(t testing.TB, nodes, members, replicas int, seed uint64) *ringModel {
	w := &ringModel{collectModel: newCollectModel(t, nodes, replicas, seed), replicas: replicas}
	w.all = w.layout.Members()
	l, err := ring.NewLayout("party", ringModelPartitions, w.all[:members])
	require.NoError(t, err)
	w.layout = l
	for _, g := range w.nodes {
		g.store.Partitions = ringModelPartitions
		w.restart(g)
	}
	return w
}

func (w *ringModel) restart(g *modelNode) {
	g.start(func(c *Config) { c.AllAcked = func(v uint64) bool { return v <= w.acked } })
}

// fallbacks returns the possible fallback replicas: members that do not hold the key, and are not
// leaving.
func (w *ringModel) fallbacks(k ring.Key) (out []*modelNode) {
	for _, m := range w.layout.Members() {
		if !w.layout.OwnsOrWillOwn(m.ID, w.layout.Partition(k.Token), w.replicas) &&
			w.layout.WillBeMember(m.ID) {
			out = append(out, w.nodes[m.ID])
		}
	}
	return out
}

// write has an owner coordinate a write. It is acknowledged once one or two owners, and as many
// pending owners, have it on disk.
func (w *ringModel) write(value string) {
	k := w.key()
	p := w.layout.Partition(k.Token)
	owners, incoming := w.layout.Owners(p, w.replicas), w.layout.OwnersAfterChange(p, w.replicas)
	g := w.nodes[owners[w.rand.IntN(len(owners))]]
	if g.down || !w.serves(g, k) {
		return
	}
	o, dot := w.writeOn(g, k, value)
	b := vclock.AppendObject(nil, o)
	have := []*modelNode{g}
	fallbacks := w.fallbacks(k)
	substitutes := 0
	for _, id := range w.layout.AllOwners(p, w.replicas) {
		to := w.nodes[id]
		if to == g {
			continue
		}
		switch fate := w.rand.IntN(6); {
		case to.down:
			g.store.Hint(to.id, k, nil)
			if fate < 3 && len(fallbacks) > 0 && slices.Contains(owners, id) {
				if s := fallbacks[w.rand.IntN(len(fallbacks))]; !s.down {
					s.store.Hint(to.id, k, b)
					s.store.Sync(func(error) {})
					substitutes++
				}
			}
		case fate == 0: // lost
		case fate == 1:
			w.late = append(w.late, lateWrite{k, b, to})
		default:
			if to.store.Merge(k, b) == nil {
				have = append(have, to)
			}
		}
	}
	among := func(ids []ring.NodeID) (n int) {
		for _, h := range have {
			if slices.Contains(ids, h.id) {
				n++
			}
		}
		return n
	}
	v, need := w.written[event{k, dot}], 1+w.rand.IntN(2)
	v.acked = among(owners)+substitutes >= need && (incoming == nil ||
		among(incoming) >= min(need, len(incoming)))
	everywhere := len(have) == len(w.layout.AllOwners(p, w.replicas)) && w.rand.IntN(2) == 0
	if v.acked || everywhere {
		for _, h := range have {
			h.store.Sync(func(error) {})
		}
	}
	for e, other := range w.written {
		if e.key == k && e.dot != dot && o.Clock.Contains(e.dot) && !slices.ContainsFunc(o.Siblings,
			func(s vclock.Sibling) bool { return s.Dot == e.dot }) {
			other.replaced = true
			other.deleted = other.deleted || everywhere && v.acked
		}
	}
	w.note("%s writes %q to %s, with %d of %v and %d of %v, acknowledged %v, as %v", name(g), value,
		k.Name, among(owners), owners, among(incoming), incoming, v.acked, dot)
}

// adopt activates a layout on all nodes.
func (w *ringModel) adopt(l *ring.Layout) {
	old := w.layout
	for _, id := range w.ids {
		require.NoError(w.t, w.nodes[id].PrepareLayout(old, l))
	}
	w.modelCluster.mu.Lock()
	w.layout = l
	w.modelCluster.mu.Unlock()
	var names []string
	for _, m := range l.AllMembers() {
		names = append(names, m.Name)
	}
	w.note("ring %d, %v: %v", l.Version(), l.Phase(), names)
}

func (w *ringModel) must(l *ring.Layout, err error) *ring.Layout {
	require.NoError(w.t, err)
	return l
}

// begin begins a change to random members.
func (w *ringModel) begin() {
	if w.layout.Phase() != ring.Stable {
		return
	}
	to := slices.Clone(w.all)
	w.rand.Shuffle(len(to), func(i, j int) { to[i], to[j] = to[j], to[i] })
	to = to[:w.replicas+w.rand.IntN(len(to)-w.replicas+1)]
	for i := range to {
		to[i].Weight = 1 + w.rand.IntN(3)
	}
	w.adopt(w.must(w.layout.BeginChange(to, nil)))
}

// advance moves to the next phase if all nodes are ready.
func (w *ringModel) advance() {
	l := w.layout
	if l.Phase() == ring.Stable {
		return
	}
	if l.Phase() == ring.Joint && w.acked < l.Version() {
		// earlier writes no longer arrive
		w.late, w.acked = nil, l.Version()
		w.modelCluster.mu.Lock()
		w.held = nil
		w.modelCluster.mu.Unlock()
		w.note("ring %d is acknowledged", l.Version())
		return
	}
	for _, m := range l.AllMembers() {
		if g := w.nodes[m.ID]; g.Synced() < l.Version() || g.down {
			return
		}
	}
	w.adopt(w.must(l.AdvancePhase()))
	if w.layout.Phase() == ring.Stable {
		w.changes++
	}
}

// tend lets one node do its part of the ring change, during which it may crash.
func (w *ringModel) tend(g *modelNode) {
	if g.down {
		return
	}
	l := w.layout
	crashed := w.under(func(ctx context.Context) { g.advanceAll(ctx) }, g)
	w.note("%s tends ring %d: synced %d, retired %d, %+v", name(g), l.Version(), g.Synced(), g.Retired(), g.TransferStatus())
	if crashed {
		w.crash(g)
	}
}

// advanceAll advances the ring change as far as currently possible.
func (r *Repairer) advanceAll(ctx context.Context) {
	for ctx.Err() == nil {
		at, groups, _ := r.claimNextExchange(r.advanceTransfer(ctx))
		if at.node == "" {
			return
		}
		r.runScheduledExchange(ctx, at, groups)
	}
}

func (w *ringModel) crash(g *modelNode) {
	g.store.Crash(w.actor())
	w.restart(g)
	w.note("%s crashes", name(g))
}

func (w *ringModel) play(steps int) error {
	calm := w.quick(nil)
	actions := map[string]func(){"begin": w.begin, "delete": func() { w.write("") }}
	for i := range 4 {
		actions[fmt.Sprint("write ", i)] = func() {
			w.values++
			w.write(fmt.Sprint("v", w.values))
		}
		actions[fmt.Sprint("advance ", i)] = w.advance
		actions[fmt.Sprint("tend ", i)] = func() { w.tend(w.node()) }
		actions[fmt.Sprint("up ", i)] = calm["up"]
	}
	actions["tend all"] = func() {
		for _, id := range w.ids {
			w.tend(w.nodes[id])
		}
	}
	actions["tend all again"] = actions["tend all"]
	actions["cancel"] = func() {
		if w.layout.Phase() != ring.Stable && w.rand.IntN(3) == 0 {
			w.adopt(w.must(w.layout.CancelChange()))
		}
	}
	actions["crash"] = func() {
		if g := w.node(); !g.down {
			w.crash(g)
		}
	}
	actions["collect"] = func() {
		if g := w.owners(w.key())[0]; !g.down {
			time.Sleep(3 * time.Second)
			w.under(g.gc.RunRounds, g)
			for _, g := range w.nodes {
				g.gc.DropCollected(context.Background())
			}
			w.note("%s has collected: %q", name(g), g.blocker())
		}
	}
	actions["collect again"] = actions["collect"]
	actions["hints"] = func() {
		if g := w.node(); !g.down {
			g.hints.NodeConnected()
			w.under(g.deliver, g)
		}
	}
	actions["late"] = w.arrive
	actions["down"] = calm["down"]
	actions["time"] = calm["time"]
	names := slices.Sorted(maps.Keys(actions))
	for range steps {
		actions[names[w.rand.IntN(len(names))]]()
		if err := w.check(); err != nil {
			return err
		}
	}
	return w.settleRing()
}

// under is like collectModel.under, without the actions that assume a stable ring.
func (w *ringModel) under(f func(ctx context.Context), busy ...*modelNode) (crashed bool) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	calm, end := w.rand.IntN(2) == 0, w.rand.IntN(60)
	w.interfere = func(envelope) interference {
		w.one <- struct{}{}
		defer func() { <-w.one }()
		if w.rand.IntN(6) == 0 {
			w.values++
			w.write([]string{"", fmt.Sprint("v", w.values)}[w.rand.IntN(2)])
		}
		end--
		if end == 0 && !calm {
			cancel()
		}
		if calm || w.rand.IntN(12) > 0 {
			return interference{}
		}
		return [...]interference{
			{lost: true}, {answerLost: true}, {twice: true}, {held: true}, {takes: time.Second},
		}[w.rand.IntN(5)]
	}
	f(ctx)
	w.interfere = nil
	return ctx.Err() != nil
}

// settleRing ends all faults, and completes the ring change and all pending work.
func (w *ringModel) settleRing() error {
	ctx := context.Background()
	w.interfere = nil
	w.late = nil
	for _, g := range w.nodes {
		g.down = false
		g.hints.NodeConnected()
	}
	for round := 0; ; round++ {
		if round == 40 {
			return fmt.Errorf("ring %d is still %v", w.layout.Version(), w.layout.Phase())
		}
		time.Sleep(20 * time.Second)
		done := w.layout.Phase() == ring.Stable
		for _, id := range w.ids {
			g := w.nodes[id]
			g.hints.NodeConnected()
			g.deliver(ctx)
			g.advanceAll(ctx)
			done = done && g.Retired() == w.layout.Version()
		}
		if err := w.check(); err != nil {
			return err
		}
		if done {
			break
		}
		w.advance()
	}
	for _, id := range w.ids {
		for k := range w.nodes[id].store.Objects {
			if !w.layout.Owns(id, w.layout.Partition(k.Token), w.replicas) {
				return fmt.Errorf("%s still holds %s, which it does not own", name(w.nodes[id]), k.Name)
			}
		}
	}
	if err := w.settle(); err != nil {
		return err
	}
	for _, id := range w.ids { // a removed node no longer takes part in garbage collection
		w.nodes[id].advanceAll(ctx)
	}
	return w.settled()
}

// Random histories in which nodes join, leave, rejoin and change weight, interleaved with writes,
// deletes, garbage collection, hints, crashes, lost messages and canceled changes. No acknowledged
// write is lost, no delete is undone, all final owners are equal, and no other node stores
// anything.
func TestRingChangesModel(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	seeds := effort.Pick[uint64](1, 24)
	changes := 0
	for seed := range seeds {
		var history []string
		var err error
		synctest.Test(t, func(t *testing.T) {
			nodes := 4 + int(seed%2)
			w := newRingModel(t, nodes, 3, 2+int(seed/2%2), seed)
			err = w.play(150)
			history, changes = w.history, changes+w.changes
		})
		if err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, strings.Join(history, "\n"))
		}
	}
	t.Logf("%d changes of the ring came to their end", changes)
	if effort.AtLeast(effort.Full) && changes < int(seeds)/3 {
		t.Errorf("completed changes in %d histories: got %d, want at least %d", seeds, changes, int(seeds)/3)
	}
}
