package quorum

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// chat returns a cluster with a bucket that has key groups.
func chat(t testing.TB, nodes int) *cluster {
	c, _ := newClusterWith(t, nodes, "chat", grouped)
	return c
}

// step is one action of TestGroupPagesMatchSortedMap.
type step struct {
	node, key int
	value     request.Value
	fresh     bool         // the value is a sibling of what is there
	behind    int          // from now on this node gets no writes
	read      *ListOptions // read the whole group instead
}

var everyKey = func() (all []int) {
	for i := range 50 {
		all = append(all, i)
	}
	return all
}()

func (s *step) name() string { return fmt.Sprintf("room%d/%02d", s.key%2, s.key/2) }

func drawStep(t *rapid.T) step {
	s := step{
		node: rapid.IntRange(1, 4).Draw(t, "node"),
		// rapid prefers small numbers
		key: rapid.SampledFrom(everyKey).Draw(t, "key"),
	}
	switch rapid.IntRange(0, 9).Draw(t, "kind") {
	case 0:
		s.behind = rapid.IntRange(1, 4).Draw(t, "behind")
	case 1, 2:
		bound := rapid.SampledFrom([]string{"", "05", "2", "20\x00"})
		s.read = &ListOptions{
			Prefix:  rapid.SampledFrom([]string{"room0/", "room1/", "room1/1"}).Draw(t, "prefix"),
			Reverse: rapid.Bool().Draw(t, "reverse"), Values: rapid.Bool().Draw(t, "values"),
			Limit: rapid.IntRange(1, 9).Draw(t, "limit"),
			From:  bound.Draw(t, "from"), To: bound.Draw(t, "to"),
		}
	case 3, 4, 5:
		s.value.Delete = true
	default:
		s.value = text("x")
		s.fresh = rapid.Bool().Draw(t, "fresh")
	}
	return s
}

// The pages of a key group match a sorted map, while keys are written, deleted and merged, and one
// owner at a time misses all writes.
func TestGroupPagesMatchSortedMap(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		steps := rapid.SliceOfN(rapid.Custom(drawStep), 150, 250).Draw(rt, "steps")
		wrong := ""
		synctest.Test(t, func(t *testing.T) { wrong = runSteps(t, steps) })
		if wrong != "" {
			rt.Fatal(wrong)
		}
	})
}

func runSteps(t *testing.T, steps []step) (wrong string) {
	c := chat(t, 4)
	defer c.close()
	behind := 0
	c.setFates(func(_, to ring.NodeID, class string) fate {
		return fate{dropRequest: behind > 0 && to == c.ids[behind-1] && class == "write"}
	})
	model := map[string][]string{} // the values of each key
	for i := range steps {
		s := &steps[i]
		switch node := c.node(s.node).coordinator; {
		case s.behind > 0:
			time.Sleep(10 * time.Second) // the circuit breaker is not under test
			behind = s.behind
		case s.read != nil:
			if wrong := comparePages(t, node, *s.read, model); wrong != "" {
				return fmt.Sprintf("step %d, %+v: %s", i, *s.read, wrong)
			}
		default:
			if !s.value.Delete {
				s.value = text(fmt.Sprint(i))
			}
			o := WriteOptions{EmptyContext: s.fresh}
			_, err := node.Put(t.Context(), ring.NewKey("chat", s.name()), s.value, o)
			if err != nil {
				return fmt.Sprintf("step %d, %q: %v", i, s.name(), err)
			}
			if !s.fresh {
				model[s.name()] = nil
			}
			if !s.value.Delete {
				model[s.name()] = append(model[s.name()], fmt.Sprint(i))
			}
		}
	}
	return ""
}

// comparePages reads all pages of a key group, which must be full, and describes any mismatch.
func comparePages(t *testing.T, node *Coordinator, o ListOptions, model map[string][]string) (wrong string) {
	var want []string
	for _, name := range slices.Sorted(maps.Keys(model)) {
		rest, ok := strings.CutPrefix(name, o.Prefix)
		if ok && len(model[name]) > 0 && rest >= o.From && (o.To == "" || rest < o.To) {
			want = append(want, name)
		}
	}
	if o.Reverse {
		slices.Reverse(want)
	}
	return readPages(t, node, "chat", o, want, func(key string, o vclock.Object) string {
		got, want := values(o), slices.Clone(model[key])
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			return fmt.Sprintf("%q has %q, want %q", key, got, want)
		}
		return ""
	})
}

// readPages reads all pages of a listing, which must be full and have the given keys. differs
// describes a mismatch in an object, or returns "".
func readPages(t *testing.T, node *Coordinator, bucket string, o ListOptions, want []string, differs func(key string, o vclock.Object) string) (wrong string) {
	for {
		page, err := node.List(t.Context(), bucket, o)
		n := min(o.Limit, len(want))
		switch r := page.Receipt; {
		case err != nil:
			return err.Error()
		case !slices.Equal(page.Keys, want[:n]):
			return fmt.Sprintf("got %q, want %q", page.Keys, want[:n])
		case o.Values && len(page.Objects) != n:
			return fmt.Sprintf("%d objects of %d keys", len(page.Objects), n)
		case r == nil || r.N != 3 || r.Required != 2 || r.Replied < 2:
			return fmt.Sprintf("receipt %+v", r)
		}
		for i := range page.Objects {
			if wrong := differs(page.Keys[i], page.Objects[i]); wrong != "" {
				return wrong
			}
		}
		want, o.Cursor = want[n:], page.Cursor
		if o.Cursor == "" {
			if len(want) > 0 {
				return fmt.Sprintf("%q are missing", want)
			}
			return ""
		}
	}
}

// Each owner has missed different deletes. A page must not end where one owner's entries end, nor
// skip keys that another owner has not scanned yet.
func TestPagesOfOwnersThatDiffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := chat(t, 3)
		defer c.close()
		model := map[string][]string{}
		for i := range 60 {
			name := fmt.Sprintf("room/%02d", i)
			l := c.node(1).membership.Layout()
			key := grouped.PlaceKey(l, "chat", name)
			live := sample("a")
			gone, _ := live.Put(9, live.Clock, vclock.Sibling{Time: 9, Tombstone: true})
			for k, n := range []*memNode{c.node(1), c.node(2), c.node(3)} {
				if i%4 == 0 || i%4 == k+1 {
					mustMerge(t, n, key, live)
				} else {
					mustMerge(t, n, key, gone)
				}
			}
			if i%4 == 0 {
				model[name] = values(live)
			}
		}
		for i := range 3 {
			for _, o := range []ListOptions{{Limit: 4}, {Limit: 7, Reverse: true}} {
				o.Prefix = "room/"
				if wrong := comparePages(t, c.node(i+1).coordinator, o, model); wrong != "" {
					t.Errorf("%+v: %s", o, wrong)
				}
			}
		}
	})
}

// Under concurrent writes, a listing returns every key that existed throughout exactly once and in
// order, and no key that never existed.
func TestPagesWhileOthersWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := chat(t, 4)
		defer c.close()
		c.setFates(func(from, to ring.NodeID, _ string) fate {
			return fate{delay: time.Duration(rand.IntN(3000)) * time.Microsecond}
		})
		put := func(node, i int, v request.Value) {
			key := ring.NewKey("chat", fmt.Sprintf("room/%03d", i))
			_, err := c.node(node).coordinator.Put(t.Context(), key, v, WriteOptions{})
			assert.NoError(t, err)
		}
		for i := 0; i < 200; i += 2 {
			put(1, i, text("stays"))
		}
		var writers sync.WaitGroup
		stop := make(chan struct{})
		for w := range 3 {
			writers.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
					}
					i := 2*rand.IntN(100) + 1
					put(w+1, i, request.Value{Delete: rand.IntN(2) == 0})
					put(w+1, i, text("comes and goes"))
				}
			})
		}
		for round := range 30 {
			o := ListOptions{
				Prefix: "room/", Limit: 1 + rand.IntN(60), Values: round%3 > 0,
				Reverse: round%2 > 0,
			}
			var got []string
			for begin := true; begin || o.Cursor != ""; begin = false {
				page, err := c.node(1+rand.IntN(4)).coordinator.List(t.Context(), "chat", o)
				require.NoError(t, err)
				got, o.Cursor = append(got, page.Keys...), page.Cursor
			}
			if o.Reverse {
				slices.Reverse(got)
			}
			stay := 0
			for i, name := range got {
				if i > 0 && got[i-1] >= name {
					t.Fatalf("keys: got %q after %q, want ascending order", name, got[i-1])
				}
				if name[len(name)-1]%2 == 0 {
					stay++
				}
			}
			if stay != 100 {
				t.Errorf("%d of 100 keys that stay, with %+v", stay, o)
			}
		}
		close(stop)
		writers.Wait()
	})
}

// A page costs one request to each of r owners, and does not wait for a stalled one.
func TestPageIsOneRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := chat(t, 3)
		defer c.close()
		for i := range 80 {
			key := ring.NewKey("chat", fmt.Sprintf("room/%03d", i))
			_, err := c.node(1).coordinator.Put(t.Context(), key, text("x"), WriteOptions{W: request.All})
			require.NoError(t, err)
		}
		time.Sleep(time.Second)
		hangs := ring.NodeID("")
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			return fate{delay: time.Millisecond, dropRequest: to == hangs}
		})
		o := ListOptions{Prefix: "room/", Limit: 50, Values: true, Reverse: true}
		before := [...]int{c.sent("list"), c.sent("read")}
		page, err := c.node(1).coordinator.List(t.Context(), "chat", o)
		require.NoError(t, err)
		require.Len(t, page.Keys, 50)
		assert.Equal(t, "room/079", page.Keys[0])
		assert.True(t, page.Receipt.Agreed, "the replicas must agree")
		assert.Zero(t, page.Receipt.Repaired)
		assert.Equal(t, 1, c.sent("list")-before[0], "list requests")
		assert.Zero(t, c.sent("read")-before[1], "read_batch")
		for _, hangs = range c.ids[1:] {
			began := time.Now()
			page, err := c.node(1).coordinator.List(t.Context(), "chat", o)
			took := time.Since(began)
			require.NoError(t, err, "with one owner that hangs")
			require.Len(t, page.Keys, 50, "with one owner that hangs")
			assert.LessOrEqual(t, took, 500*time.Millisecond, "with one owner that hangs")
		}
	})
}

// A power loss must not undo what a page has returned.
func TestPagesWaitForDurability(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 50 * time.Millisecond
		c := chat(t, 3)
		defer c.close()
		for _, n := range c.nodes {
			n.store.set(func() { n.store.syncDelay = slow })
		}
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{delay: time.Microsecond} })
		var writing sync.WaitGroup
		writing.Go(func() {
			_, err := c.node(1).coordinator.Put(t.Context(), ring.NewKey("chat", "room/1"), text("v"), WriteOptions{})
			assert.NoError(t, err)
		})
		time.Sleep(time.Millisecond)
		for i, values := range []bool{true, false} {
			writing.Go(func() {
				began := time.Now()
				page, err := c.node(2+i).coordinator.List(t.Context(), "chat", ListOptions{Prefix: "room/", Limit: 10, Values: values})
				took := time.Since(began).Round(10 * time.Millisecond)
				assert.NoError(t, err, "through node %d", 2+i)
				assert.Len(t, page.Keys, 1, "through node %d", 2+i)
				assert.Equal(t, slow, took, "through node %d", 2+i)
			})
		}
		writing.Wait()
	})
}

func TestPageErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := chat(t, 3)
		defer c.close()
		node := c.node(1).coordinator
		for _, test := range []struct {
			bucket string
			o      ListOptions
			want   string
		}{
			{"plain", ListOptions{Prefix: "room/", Reverse: true}, "has no key groups"},
			{"plain", ListOptions{Prefix: "room/", From: "1"}, "has no key groups"},
			{"chat", ListOptions{Prefix: "room", To: "1"}, `must contain the group delimiter "/"`},
			{"chat", ListOptions{Prefix: "room/", Cursor: "x"}, "cursor is invalid"},
		} {
			test.o.Limit = 10
			_, err := node.List(t.Context(), test.bucket, test.o)
			assert.ErrorContains(t, errorOf(t, err, api.CodeInvalidArgument), test.want, "%+v", test.o)
		}
		c.away(true, c.node(2), c.node(3))
		_, err := node.List(t.Context(), "chat", ListOptions{Prefix: "room/", Limit: 10})
		e := errorOf(t, err, api.CodeQuorumUnavailable)
		assert.Equal(t, 3, e.N)
		assert.Equal(t, 2, e.Required)
		assert.NotEmpty(t, e.Replicas)
	})
}

// The range from src/src/b is valid, even if it looks like a repeated prefix.
func TestPageBoundMayBeginLikeThePrefix(t *testing.T) {
	s := groupSpan(&ListOptions{Prefix: "src/", From: "src/b", To: "src/c"})
	assert.Equal(t, "src/src/b", s.From)
	assert.Equal(t, "src/src/c", s.To)
}

// A scan that waits for a distant replica is not hedged just because a near one would be faster, and
// never to a replica that no quorum needs.
func TestScanHedgesOnlyAgainstOverdueReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := c.owners(key)
		const near, distant, distantLatency = 1, 2, 80 * time.Millisecond
		c.setFates(func(_, to ring.NodeID, _ string) fate {
			if to == owners[distant].id {
				return fate{delay: distantLatency}
			}
			return fate{delay: time.Millisecond}
		})
		coordinator := owners[0].coordinator
		for range 100 {
			_, err := coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
			require.NoError(t, err)
		}

		target := mustTarget(t, owners[0], key)
		scan := (&groupSource{keyResolver: keyResolver{pager: &pager{c: coordinator}}}).newAttempt(target)
		waiting := quorumProgress{asked: 1<<0 | 1<<distant, open: 1 << distant, needResponses: 1 << distant}
		if got := scan.hedgeDelay(waiting, near); got < distantLatency {
			t.Errorf("the scan is hedged after %v, before the replica's usual %v", got, distantLatency)
		}
		assert.Equal(t, -1, scan.nextReplica(waiting), "the scan must not be hedged to a replica that no quorum needs")
	})
}
