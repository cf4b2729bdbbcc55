package antientropy

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// catchUpWorld is the membership of a node whose exchanges a test reports by hand.
type catchUpWorld struct {
	layout   *ring.Layout
	dead     map[ring.NodeID]bool
	absences uint64
	absent   bool
}

func catchUpID(name string) ring.NodeID { return ring.NodeID(fmt.Sprintf("%032x", name[0])) }

func (w *catchUpWorld) Self() ring.NodeID         { return catchUpID("a") }
func (w *catchUpWorld) Layout() *ring.Layout      { return w.layout }
func (w *catchUpWorld) Alive(id ring.NodeID) bool { return !w.dead[id] }

// TestCatchUp restarts node a, and applies events. After each, it expects a freshness, followed by "!"
// if the status must report that the node is catching up.
func TestCatchUp(t *testing.T) {
	const caughtUp = "sync b: restarted!, sync c: ok, "
	for _, test := range []struct{ name, members, events string }{
		{"every live owner is needed", "a b c", caughtUp + "dies b: ok, returns b: ok"},
		{"a dead owner is not", "a b c", "dies c: restarted!, sync b: ok, returns c: ok"},
		{"some owner is", "a b c", "dies b: restarted!, dies c: restarted, returns c: restarted!, sync c: ok"},
		{"a quorum is", "a b c d e", "dies d: restarted!, dies e: restarted!, sync b: restarted!, dies c: restarted, returns e: restarted!, sync e: restarted!, sync b: ok"},
		{"a broken owner is given up", "a b c", "sync b: restarted!, " + strings.Repeat("fail c: restarted!, ", maxCatchUpAttempts-1) + "fail c: ok"},
		{"a group that differs does not count", "a b c", "sync b: restarted!, differ c: restarted!, sync c: ok"},
		{"a pause", "a b c", caughtUp + "silence a: disconnected!, sync b: disconnected!, contact a: disconnected!, sync c: disconnected!, sync b: ok"},
		{"the minority side of a partition", "a b c", caughtUp + "dies b: ok, dies c: disconnected, returns b: disconnected!, sync b: ok"},
		{"no other owner", "a", "dies b: ok"},
		{"another region is needed while it is alive", "a:eu b:eu c:us", "sync b: restarted!, dies c: ok"},
		{"another region does not replace the own", "a:eu b:eu c:eu d:us", "dies b: restarted!, dies c: restarted, sync d: restarted"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var members []ring.Member
			for member := range strings.FieldsSeq(test.members) {
				name, region, _ := strings.Cut(member, ":")
				members = append(members, ring.Member{ID: catchUpID(name), Name: name, Region: region, Weight: 1})
			}
			layout, err := ring.NewLayout("test", 1, members)
			require.NoError(t, err)
			group := ring.ReplicaGroup{N: len(members)}
			w := &catchUpWorld{layout: layout, dead: map[ring.NodeID]bool{}}
			r := &Repairer{self: w.Self(), schedule: newSchedule(), config: Config{
				Membership: w,
				Absences:   func() (uint64, bool) { return w.absences, w.absent },
				Buckets:    fakeBuckets{used: []int{group.N}},
			}}
			r.catchUp = newCatchUp(&r.config, &r.sequence, &r.schedule)

			for step := range strings.SplitSeq(test.events, ", ") {
				event, want, _ := strings.Cut(step, ": ")
				w.apply(r, group, event)
				reported := r.CatchingUpPartitions() > 0
				got := map[message.Freshness]string{message.CaughtUp: "ok", message.Disconnected: "disconnected", message.Restarted: "restarted"}[r.Freshness(group)]
				if reported {
					got += "!"
				}
				if got != want {
					t.Fatalf("after %q: %s, want %s", event, got, want)
				}
			}
		})
	}
}

func (w *catchUpWorld) apply(r *Repairer, group ring.ReplicaGroup, event string) {
	verb, name, _ := strings.Cut(event, " ")
	peer := catchUpID(name)
	result := &exchangeResult{Ring: w.layout.Version(), seq: r.sequence.Add(1)}
	switch verb {
	case "dies", "returns":
		w.dead[peer] = verb == "dies"
	case "silence":
		w.absent = true
	case "contact":
		w.absent = false
		w.absences++
	case "sync":
		r.catchUp.recordFullExchange(peer, result, nil)
	case "differ":
		result.Groups = []groupResult{{ReplicaGroup: group, Error: "the tree is being rebuilt"}}
		r.catchUp.recordFullExchange(peer, result, nil)
	case "fail":
		r.catchUp.recordFullExchange(peer, result, errors.New("the disk has failed"))
	default:
		panic("unknown event " + event)
	}
}
