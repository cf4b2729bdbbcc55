package ring

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/effort"
)

// testMember makes a member whose id is drawn from r.
func testMember(r *rand.Rand, i int, zone string, weight int) Member {
	return Member{
		ID: NodeID(fmt.Sprintf("%016x%016x", r.Uint64(), r.Uint64())), Name: fmt.Sprintf("n%d", i),
		Zone: zone, Weight: weight,
	}
}

// fairShares computes, apart from the code under test, what each member is entitled to: the slots
// by weight, as far as no member gets more than one replica of a partition, and each zone has a
// replica of each, but at most twice its share by weight unless the others cannot hold the rest.
// Within these limits the level of water, slots per weight, is one for all.
func fairShares(members []Member, partitions, n int) map[NodeID]float64 {
	zones := map[string][]Member{}
	for _, m := range members {
		zones[m.Zone] = append(zones[m.Zone], m)
	}
	n = min(n, len(members))
	p := float64(partitions)
	filled := func(ms []Member, level float64) float64 {
		sum := 0.0
		for _, m := range ms {
			sum += math.Min(p, level*float64(m.Weight))
		}
		return sum
	}
	bisect := func(reached func(level float64) bool) float64 {
		lo, hi := 0.0, 2*p
		for range 100 {
			if mid := (lo + hi) / 2; reached(mid) {
				hi = mid
			} else {
				lo = mid
			}
		}
		return hi
	}
	plain := bisect(func(level float64) bool {
		return filled(members, level) >= p*float64(n)*(1-1e-12)
	})
	carry := func(ms []Member) float64 { return math.Min(p, math.Ceil(2*filled(ms, plain)-1e-6)) }
	carried := 0.0
	for _, ms := range zones {
		carried += carry(ms)
	}
	limits := func(ms []Member) (lo, hi float64) {
		left := p*float64(n) - carried + carry(ms)
		if carry(ms) < p*(1-1e-9) {
			return math.Max(0, math.Min(carry(ms), left)), carry(ms)
		}
		return math.Max(0, math.Min(p, left)), math.Max(p, math.Min(p*float64(len(ms)), left))
	}
	level := bisect(func(level float64) bool {
		sum := 0.0
		for _, ms := range zones {
			lo, hi := limits(ms)
			sum += math.Min(hi, math.Max(lo, filled(ms, level)))
		}
		return sum >= p*float64(n)*(1-1e-12)
	})
	fair := map[NodeID]float64{}
	for _, ms := range zones {
		lo, hi := limits(ms)
		at, want := level, math.Min(hi, math.Max(lo, filled(ms, level)))
		if want != filled(ms, level) {
			at = bisect(func(level float64) bool { return filled(ms, level) >= want*(1-1e-12) })
		}
		for _, m := range ms {
			fair[m.ID] = math.Min(p, at*float64(m.Weight))
		}
	}
	return fair
}

func slots(l *Layout, n int) map[NodeID]int {
	held := map[NodeID]int{}
	for p := range l.Partitions() {
		for _, id := range l.Owners(p, n) {
			held[id]++
		}
	}
	return held
}

// excess is how far the worst member is above its fair share: as a factor, where that is by more
// than one slot.
func excess(l *Layout, n int) float64 {
	worst := 1.0
	held := slots(l, n)
	for id, fair := range fairShares(l.Members(), l.Partitions(), n) {
		if float64(held[id]) > fair+1+1e-6 {
			worst = max(worst, float64(held[id])/fair)
		}
	}
	return worst
}

func moved(old, new *Layout, n int) int {
	total := 0
	for _, m := range Diff(old, new, n) {
		total += len(m.Gained)
	}
	return total
}

type fataler interface {
	Helper()
	Fatalf(format string, args ...any)
}

// checkLists checks that each list has all members once.
func checkLists(t fataler, l *Layout) {
	t.Helper()
	for p := range l.Partitions() {
		list := l.PreferenceList(p)
		if got, want := len(list), len(l.Members()); got != want {
			t.Fatalf("partition %d: %d members in the preference list, want %d", p, got, want)
		}
		seen := map[NodeID]bool{}
		for k, id := range list {
			if _, ok := l.Member(id); !ok {
				t.Fatalf("partition %d: got %s at place %d, want a member", p, id, k)
			}
			if seen[id] {
				t.Fatalf("partition %d: got %s twice in %v, want it once", p, id, list)
			}
			seen[id] = true
		}
	}
}

// checkSpread checks what holds for every replica count: the first n owners are in as many zones as
// can carry a replica of the partition with twice their share by weight.
func checkSpread(t fataler, l *Layout) {
	t.Helper()
	checkLists(t, l)
	weight, total := map[string]int{}, 0
	for _, m := range l.Members() {
		weight[m.Zone] += m.Weight
		total += m.Weight
	}
	for n := 1; n <= min(tableDepth, len(l.Members())); n++ {
		want := 0.0 // zones, summed over the partitions
		for _, w := range weight {
			want += math.Min(1, 2*float64(n*w)/float64(total)) * float64(l.Partitions())
		}
		got, least := 0, math.Min(float64(n), math.Floor(want/float64(l.Partitions())+1e-9))
		for p := range l.Partitions() {
			met := map[string]bool{}
			for _, id := range l.Owners(p, n) {
				m, _ := l.Member(id)
				met[m.Zone] = true
			}
			got += len(met)
			if float64(len(met)) < least {
				t.Fatalf("partition %d: the first %d are in %d zones, want %v", p, n, len(met), least)
			}
		}
		want = math.Min(want, float64(n*l.Partitions()))
		if float64(got) < want-1e-6 {
			t.Fatalf("the first %d are in %d zones, summed over the partitions, want %.2f", n, got, want)
		}
	}
}

func checkBalance(t fataler, l *Layout, n int) {
	t.Helper()
	if got := excess(l, n); got > 1.1+1e-9 {
		t.Fatalf("layout %d, %d members, n=%d: a member holds %.3f times its fair share, want at most 1.1",
			l.Version(), len(l.Members()), n, got)
	}
}

// The requirement: at 3, 5, 12, 30 and 100 members, with equal and unequal weights, in 1 to 3
// zones.
func TestPlacement(t *testing.T) {
	weights := map[string]func(r *rand.Rand) int{
		"equal":   func(*rand.Rand) int { return 1 },
		"unequal": func(r *rand.Rand) int { return 1 + r.IntN(4) },
		"extreme": func(r *rand.Rand) int { return []int{1, 10, 100, 1000}[r.IntN(4)] },
	}
	for _, count := range []int{3, 5, 12, 30, 100} {
		if count > 12 && !effort.AtLeast(effort.Full) {
			break
		}
		for zones := 1; zones <= 3; zones++ {
			for name, weight := range weights {
				t.Run(fmt.Sprintf("%d/%dzones/%s", count, zones, name), func(t *testing.T) {
					t.Parallel()
					for seed := range uint64(4) {
						r := rand.New(rand.NewPCG(seed, uint64(count*10+zones)))
						even := seed%2 == 0 // else zones of random sizes
						zone := func(i int) string {
							if even || i < zones {
								return fmt.Sprintf("z%d", i%zones)
							}
							return fmt.Sprintf("z%d", r.IntN(zones))
						}
						var members []Member
						for i := range count {
							members = append(members, testMember(r, i, zone(i), weight(r)))
						}
						joinAndLeave(t, r, members, testMember(r, count, zone(count), weight(r)))
					}
				})
			}
		}
	}
}

// joinAndLeave checks a first layout, the join of one member, and from both the leave of one.
func joinAndLeave(t *testing.T, r *rand.Rand, members []Member, joiner Member) {
	first, err := NewLayout("c", 256, members)
	require.NoError(t, err)
	joined, err := first.WithMembers(append(slices.Clone(members), joiner))
	require.NoError(t, err)
	for _, l := range []*Layout{first, joined} {
		checkSpread(t, l)
		checkBalance(t, l, 3)
	}
	checkMoved(t, "join", first, joined, slots(joined, 3)[joiner.ID])
	for _, from := range []*Layout{first, joined} {
		at := r.IntN(len(from.Members()))
		leaver := from.Members()[at]
		left, err := from.WithMembers(slices.Delete(slices.Clone(from.Members()), at, at+1))
		require.NoError(t, err)
		checkSpread(t, left)
		checkBalance(t, left, 3)
		if len(left.Members()) >= 3 { // else there are fewer slots
			checkMoved(t, "leave", from, left, slots(from, 3)[leaver.ID])
		}
	}
}

// checkMoved checks that at most 1.3 times the least number of slots moved, or one slot more than
// that number; where zones carry only some partitions, and others than before, twice as many.
func checkMoved(t fataler, what string, old, new *Layout, least int) {
	t.Helper()
	least = max(least, grown(old, new))
	most := max(1.3*float64(least), float64(least)+1)
	if !old.spansMostZones() || !new.spansMostZones() {
		most = float64(2 * least)
	}
	if got := moved(old, new, 3); float64(got) > most {
		t.Fatalf("%s at %d members: got %d moved slots, want at most %.1f (the minimum is %d)",
			what, len(old.Members()), got, most, least)
	}
}

// grown is how many slots members hold beyond what they had: as many have to move.
func grown(old, new *Layout) int {
	more, held := 0, slots(old, 3)
	for id, now := range slots(new, 3) {
		more += max(0, now-held[id])
	}
	return more
}

// Any members, any number of partitions, a long history of changes.
func TestPlacementHistories(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		partitions := 1 << rapid.IntRange(0, 8).Draw(t, "partition bits")
		zones := rapid.IntRange(1, 5).Draw(t, "zones")
		named := func(zone int) string { return []string{"", "z1", "z2", "z3", "z4", "z5"}[zone] }
		heaviest := rapid.SampledFrom([]int{1, 4, MaxWeight}).Draw(t, "heaviest")
		made := 0
		fresh := func() Member {
			made++
			return testMember(r, made, named(r.IntN(zones)), 1+r.IntN(heaviest))
		}
		var members []Member
		for range rapid.IntRange(1, 20).Draw(t, "members") {
			members = append(members, fresh())
		}
		l, err := NewLayout("c", partitions, members)
		require.NoError(t, err)
		checkSpread(t, l)
		checkBalance(t, l, 3)
		for range rapid.IntRange(1, 6).Draw(t, "changes") {
			members = slices.Clone(l.Members())
			at := r.IntN(len(members))
			change := rapid.SampledFrom([]string{
				"join", "leave", "replace", "weight", "zone", "zones", "many",
			}).Draw(t, "change")
			switch change {
			case "join":
				members = append(members, fresh())
			case "leave":
				if len(members) > 1 {
					members = slices.Delete(members, at, at+1)
				}
			case "replace":
				id := fresh()
				members[at].ID, members[at].Name = id.ID, id.Name
			case "weight":
				members[at].Weight = 1 + r.IntN(heaviest)
			case "zone":
				members[at].Zone = named(r.IntN(zones + 1))
			case "zones": // all but one are forgotten
				for i := range members {
					if i != at {
						members[i].Zone = ""
					}
				}
			case "many":
				members = append(members[at/2:], fresh(), fresh(), fresh())
			}
			next, err := l.WithMembers(members)
			require.NoError(t, err)
			checkSpread(t, next)
			checkBalance(t, next, 3)
			least := grown(l, next)
			if got := moved(l, next, 3); got > 2*least+
				5 && slices.Contains([]string{"join", "leave", "replace"}, change) {
				t.Fatalf("%s: got %d moved slots, want at most %d (the minimum is %d)",
					change, got, 2*least+5, least)
			}
			slices.Reverse(members)
			again, err := l.WithMembers(members)
			require.NoError(t, err)
			require.Equal(t, next.Encode(), again.Encode(), "the same members in another order")
			l = next
		}
	})
}

// With as many members as replicas, or fewer, every member owns everything. A member far heavier
// than the others is capped at one replica of each partition.
func TestSharesAreCapped(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	heavy := []Member{
		testMember(r, 0, "", 1000), testMember(r, 1, "", 1), testMember(r, 2, "", 1),
		testMember(r, 3, "", 2),
	}
	l, err := NewLayout("c", 256, heavy)
	require.NoError(t, err)
	held := slots(l, 3)
	got := []int{held[heavy[0].ID], held[heavy[1].ID], held[heavy[2].ID], held[heavy[3].ID]}
	if want := []int{256, 128, 128, 256}; !slices.Equal(got, want) {
		t.Errorf("slots %v, want %v", got, want)
	}
}

// Every prefix of the preference lists that can own partitions is balanced too, not only the
// default n; moving as little as possible is best effort there.
func TestBalanceOfEveryN(t *testing.T) {
	for _, count := range []int{3, 5, 12, 30, 100} {
		for zones := 1; zones <= 3; zones++ {
			r := rand.New(rand.NewPCG(7, uint64(count)))
			var members []Member
			for i := range count {
				members = append(members, testMember(r, i, fmt.Sprintf("z%d", i%zones), 1))
			}
			joiner := testMember(r, count, "z0", 1)
			first, err := NewLayout("c", 256, members)
			require.NoError(t, err)
			next, err := first.WithMembers(append(members, joiner))
			require.NoError(t, err)
			for n := 1; n <= tableDepth; n++ {
				t.Logf("%3d members, %d zones, n=%d: excess %.3f, after a join %.3f with %d slots moved for %d",
					count, zones, n, excess(first, n), excess(next, n), moved(first, next, n),
					slots(next, n)[joiner.ID])
				checkBalance(t, first, n)
				checkBalance(t, next, n)
			}
		}
	}
}

// spansMostZones reports whether the owners of each partition are in as many zones as possible.
func (pl *placement) spansMostZones() bool {
	zone, zones := zonesOf(pl.members)
	first := min(pl.placements[0].table.depth, zones)
	for i := 0; i < len(pl.placements[0].table.owner); i += pl.placements[0].table.depth {
		if countZones(pl.placements[0].table.owner[i:i+first], zone) < first {
			return false
		}
	}
	return true
}
