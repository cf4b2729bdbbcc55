package register

import (
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/storage/vclock"
)

// TestMistakes checks that the model can see: each mistake shows in a history. The numbers are
// seeds at which it did; any other is as good.
func TestMistakes(t *testing.T) {
	effort.Require(t, effort.Full)
	for m, first := range map[mistake]uint64{
		ackBeforeSync: 1, promiseNotSynced: 857, promiseIgnored: 37, sameBallotTwice: 5,
		ownCopyOnly: 3, refusedFromMemory: 176, newestShown: 43, unsyncedShown: 1321,
		copiesVote: 1149, votesAfterLoss: 180, noSecondExchange: 1463, oldOwnersOnly: 1139,
		newOwnersOnly: 287, collectedEarly: 144, expiredByReader: 40,
	} {
		t.Run(string(m), func(t *testing.T) {
			for seed := first; seed < first+4000; seed++ {
				if judge(simulate(seed, m)) == porcupine.Illegal {
					t.Logf("found with seed %d", seed)
					return
				}
			}
			t.Error("not found")
		})
	}
}

// late has an owner get a version after its key was deleted, and the delete was collected
// everywhere. It returns what a read shows then.
func late(seed uint64, bug mistake) (value string, collected bool) {
	w := newWorld(seed, bug)
	first, third := w.nodes[0], w.nodes[2]
	change := func(kind string) {
		c := input{kind: kind, value: "a"}.change(0, 0, first.clock())
		first.forward("k", c, w.now+100, func(outcome, Result, vclock.Object) {})
		w.run(w.now + 100)
	}
	w.delay = map[[2]int]int{{0, 2}: 1500}
	change("put")
	w.delay = nil
	change("delete")
	for range 10 {
		w.run(w.now + 100)
		w.collect()
	}
	w.run(2000)
	third.get("k", 3000, func(_ outcome, o vclock.Object) { value = shown(o) })
	w.run(3000)
	return value, w.count["collected"] == 3
}

func TestLateVersion(t *testing.T) {
	found, collected := 0, 0
	for seed := uint64(1); seed <= 100; seed++ {
		value, all := late(seed, "")
		if value != "" {
			t.Errorf("seed %d: value after the delete: got %q, want empty", seed, value)
		}
		if all {
			collected++
		}
		if value, _ := late(seed, lateTaken); value != "" {
			found++
		}
	}
	assert.NotZero(t, found, "runs that exposed the mistake")
	assert.NotZero(t, collected, "runs that collected tombstones")
}

// forget makes an owner promise a ballot, lose its disk and recover, all before the promise reaches
// the candidate. It reports whether an acknowledged change is missing at the end.
func forget(seed uint64, bug mistake) (lost bool) {
	w := newWorld(seed, bug)
	w.patience = 1000
	acknowledged := map[string]bool{}
	change := func(n *node, value string) {
		t := &attempt{
			node: n, key: "k", until: w.now + 2000,
			change: input{kind: "append", value: value}.change(0, 0, n.clock()),
		}
		t.done = func(o outcome, _ Result, _ vclock.Object) {
			acknowledged[value] = o == answeredOK
		}
		t.begin()
	}
	first, second, third := w.nodes[0], w.nodes[1], w.nodes[2]
	change(first, "a")
	w.run(50)
	first.stop(false)
	first.start() // so that it needs a new ballot
	w.cut, w.delay = map[[2]int]bool{{0, 1}: true}, map[[2]int]int{{2, 0}: 400}
	change(first, "x")
	w.run(60)
	w.cut, w.delay = map[[2]int]bool{}, nil
	third.stop(false)
	third.restore(nil, 0)
	third.start()
	for range 20 {
		if third.from > 1 && bug == "" {
			third.from = 2
		}
		third.compare(first)
		third.compare(second)
		w.run(w.now + 10)
	}
	w.cut = map[[2]int]bool{{0, 1}: true, {1, 0}: true}
	change(second, "y")
	w.run(1500)
	w.cut = map[[2]int]bool{}
	value := ""
	second.get("k", w.now+2000, func(_ outcome, o vclock.Object) { value = shown(o) })
	w.run(4000)
	return acknowledged["x"] && !strings.Contains(value, "x") ||
		acknowledged["y"] && !strings.Contains(value, "y")
}

func TestForgottenPromise(t *testing.T) {
	found := 0
	for seed := uint64(1); seed <= 300; seed++ {
		if forget(seed, "") {
			t.Errorf("seed %d: an acknowledged change is lost", seed)
		}
		if forget(seed, promisesForgotten) {
			found++
		}
	}
	if found == 0 {
		t.Error("the mistake does not show")
	}
}

// vanish makes an owner promise a ballot, lose objects and recover, all before the promise reaches
// the candidate. Meanwhile a repair gives it the previous leader's proposal. It reports whether a
// reader sees that proposal and it disappears later.
func vanish(seed uint64, bug mistake) (takenBack bool) {
	w := newWorld(seed, bug)
	w.patience = 1000
	change := func(n *node, value string) {
		t := &attempt{
			node: n, key: "k", until: w.now + 2000,
			change: input{kind: "append", value: value}.change(0, 0, n.clock()),
		}
		t.begin()
	}
	read := func(n *node) (value string) {
		n.get("k", w.now+100, func(_ outcome, o vclock.Object) { value = shown(o) })
		w.run(w.now + 100)
		return value
	}
	first, second, third := w.nodes[0], w.nodes[1], w.nodes[2]
	change(first, "a")
	w.run(50)
	w.cut = map[[2]int]bool{{0, 1}: true, {0, 2}: true}
	change(first, "x")
	w.run(60)
	w.cut = map[[2]int]bool{{0, 1}: true, {1, 0}: true}
	w.delay = map[[2]int]int{{2, 1}: 400}
	change(second, "y")
	w.run(80)
	w.delay = nil
	third.vanish()
	for !third.votes {
		third.compare(second)
		w.run(w.now + 20)
		third.compare(first)
		w.run(w.now + 20)
	}
	before := read(first)
	w.run(1500)
	w.cut = nil
	return strings.Contains(before, "x") && !strings.Contains(read(second), "x")
}

func TestObjectsVanish(t *testing.T) {
	found := 0
	for seed := uint64(1); seed <= 100; seed++ {
		if vanish(seed, "") {
			t.Errorf("seed %d: a reader was shown what is gone later", seed)
		}
		if vanish(seed, vanishedUnnoticed) {
			found++
		}
	}
	if found == 0 {
		t.Error("the mistake does not show")
	}
}
