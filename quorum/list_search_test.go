package quorum

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

var indexed = request.Bucket{N: 3, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Index: "c,t\nt"}

// order is a version of a key in an indexed bucket.
type order struct{ c, t int }

func (o order) value() request.Value {
	return request.Value{ContentType: vclock.TypeJSON, Bytes: fmt.Appendf(nil, `{"t":%d,"c":%d}`, o.t, o.c)}
}

// orders returns a cluster with an indexed bucket.
func orders(t testing.TB, nodes int, settings request.Bucket) *cluster {
	c := newCluster(t, nodes)
	require.NoError(t, c.node(1).buckets.Set(t.Context(), "orders", settings))
	return c
}

// searchStep is one action of TestSearchesMatchSortedList.
type searchStep struct {
	node, key int
	order
	fresh, remove bool
	behind        int // from now on this node gets no writes
	find          *ListOptions
}

func drawSearchStep(t *rapid.T) searchStep {
	number := func(most int, name string) int {
		return rapid.SampledFrom(everyKey[:most+1]).Draw(t, name)
	}
	s := searchStep{node: 1 + number(3, "node"), key: number(30, "key")}
	s.order = order{number(2, "c"), number(5, "t")}
	switch number(9, "kind") {
	case 0:
		s.behind = 1 + number(3, "behind")
	case 1, 2, 3:
		s.find = &ListOptions{
			By: "t", Limit: 1 + number(8, "limit"), Reverse: rapid.Bool().Draw(t, "reverse"),
			Values: rapid.Bool().Draw(t, "values"),
		}
		if rapid.Bool().Draw(t, "prefix") {
			s.find.Prefix = strconv.Itoa(s.c)
		}
		if rapid.Bool().Draw(t, "both") {
			s.find.By, s.find.Is = "c,t", []string{strconv.Itoa(s.c)}
		}
		if rapid.Bool().Draw(t, "from") {
			s.find.From = strconv.Itoa(s.t)
		}
		if rapid.Bool().Draw(t, "to") {
			s.find.To = strconv.Itoa(s.t + 2)
		}
	case 4:
		s.remove = true
	default:
		s.fresh = rapid.Bool().Draw(t, "fresh")
	}
	return s
}

// Search results match a sorted list, while keys are written, deleted and merged, and one owner at
// a time misses all writes.
func TestSearchesMatchSortedList(t *testing.T) {
	race.SkipSlow(t)
	checkSearches(t, indexed, writeOrder)
}

// The same with resolve=merge, where several nodes set and add to fields of one document.
func TestSearchesWhereValuesMerge(t *testing.T) {
	race.SkipSlow(t)
	checkSearches(t, request.Bucket{N: 3, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Index: "t", Merge: true}, changeOrder)
}

// writeStep returns the value that a step writes, and the key's resulting versions.
type writeStep func(s *searchStep, before []order) (v request.Value, fresh bool, after []order)

func writeOrder(s *searchStep, before []order) (request.Value, bool, []order) {
	if !s.fresh {
		before = nil
	}
	if s.remove {
		return request.Value{Delete: true}, s.fresh, before
	}
	return s.value(), s.fresh, append(before, s.order)
}

func changeOrder(s *searchStep, before []order) (request.Value, bool, []order) {
	switch {
	case s.remove && s.c == 0:
		return request.Value{Delete: true}, false, nil
	case s.remove:
		return patch(`{"t":null}`), false, nil
	case s.c == 0 && s.fresh:
		total := 1
		if len(before) > 0 {
			total += before[0].t
		}
		return patch(`{"t":{"$add":1}}`), false, []order{{t: total}}
	case s.c == 0:
		return s.value(), false, []order{s.order}
	case s.fresh:
		return patch(fmt.Sprintf(`{"other":{"$add":%d}}`, s.t)), false, before
	}
	return patch(fmt.Sprintf(`{"t":%d}`, s.t)), false, []order{s.order}
}

func checkSearches(t *testing.T, settings request.Bucket, write writeStep) {
	rapid.Check(t, func(rt *rapid.T) {
		steps := rapid.SliceOfN(rapid.Custom(drawSearchStep), 150, 250).Draw(rt, "steps")
		wrong := ""
		synctest.Test(t, func(t *testing.T) { wrong = runSearchSteps(t, steps, settings, write) })
		if wrong != "" {
			rt.Fatal(wrong)
		}
	})
}

func runSearchSteps(t *testing.T, steps []searchStep, settings request.Bucket, write writeStep) (wrong string) {
	c := orders(t, 4, settings)
	defer c.close()
	behind := 0
	c.setFates(func(_, to ring.NodeID, class string) fate {
		return fate{dropRequest: behind > 0 && to == c.ids[behind-1] && class == "write"}
	})
	model := map[string][]order{} // the versions of each key
	for i := range steps {
		s := &steps[i]
		name := fmt.Sprintf("%02d", s.key)
		switch node := c.node(s.node).coordinator; {
		case s.behind > 0:
			time.Sleep(10 * time.Second) // until the dropped requests have timed out, and the breakers admit probes
			behind = s.behind
		case s.find != nil:
			if s.find.By != "t" && settings.Merge {
				continue
			}
			if wrong := compareSearch(t, node, *s.find, s.order, model); wrong != "" {
				return fmt.Sprintf("step %d, %+v: %s", i, *s.find, wrong)
			}
		default:
			value, fresh, after := write(s, model[name])
			key := ring.NewKey("orders", name)
			var other sync.WaitGroup
			both := value.Patch && len(after) > 0 && after[0].c == 2
			if both { // a concurrent change of the same field: one of them wins
				other.Go(func() {
					_, err := c.node(1+s.node%4).coordinator.Put(t.Context(), key, patch(fmt.Sprintf(`{"t":%d}`, s.t+1)), WriteOptions{})
					assert.NoError(t, err)
				})
			}
			_, err := node.Put(t.Context(), key, value, WriteOptions{EmptyContext: fresh})
			other.Wait()
			if err != nil {
				return fmt.Sprintf("step %d, %q: %v", i, name, err)
			}
			if both {
				var shown struct{ T int }
				got, err := node.Get(t.Context(), key, ReadOptions{})
				if err == nil {
					err = json.Unmarshal(got.Object.Siblings[0].Value, &shown)
				}
				require.NoError(t, err)
				after = []order{{2, shown.T}}
			}
			model[name] = after
		}
	}
	return ""
}

// compareSearch reads all pages of a search, which must be full.
func compareSearch(t *testing.T, node *Coordinator, o ListOptions, bounds order, model map[string][]order) (wrong string) {
	type row struct {
		order
		name string
	}
	compare := func(a, b row) int {
		c := cmp.Or(a.t-b.t, cmp.Compare(a.name, b.name))
		if o.Reverse {
			return -c
		}
		return c
	}
	var all []row
	for name, versions := range model {
		if !strings.HasPrefix(name, o.Prefix) {
			continue
		}
		var rows []row // of which the first counts
		for _, v := range versions {
			if (len(o.Is) == 0 || v.c == bounds.c) && (o.From == "" || v.t >= bounds.t) &&
				(o.To == "" || v.t < bounds.t+2) {
				rows = append(rows, row{v, name})
			}
		}
		if len(rows) > 0 {
			all = append(all, slices.MinFunc(rows, compare))
		}
	}
	slices.SortFunc(all, compare)
	want := []string{}
	for _, r := range all {
		want = append(want, r.name)
	}
	return readPages(t, node, "orders", o, want, func(key string, o vclock.Object) string {
		if got := o.CountValues(); got != len(model[key]) {
			return fmt.Sprintf("%q has %d versions, want %d", key, got, len(model[key]))
		}
		return ""
	})
}

// A search costs one request per node, not per replica of each partition, followed by one batch of
// reads.
func TestSearchIsFewMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		for i := range 80 {
			_, err := c.node(1).coordinator.Put(t.Context(), ring.NewKey("orders", fmt.Sprint(i)), order{i / 10, i}.value(), WriteOptions{W: request.All})
			require.NoError(t, err)
		}
		time.Sleep(time.Second)
		before := [...]int{c.sent("list"), c.sent("read_batch"), c.sent("read")}
		page, err := c.node(2).coordinator.List(t.Context(), "orders", ListOptions{By: "c,t", Is: []string{"3"}, Limit: 20})
		require.NoError(t, err)
		require.Len(t, page.Keys, 10)
		assert.Equal(t, "30", page.Keys[0])
		assert.Empty(t, page.Cursor)
		assert.Equal(t, 1, c.sent("list")-before[0], "list requests")
		assert.LessOrEqual(t, c.sent("read_batch")-before[1], 2, "batches of reads")
		assert.Zero(t, c.sent("read")-before[2], "single reads")
	})
}

// A search fails with index_building while too few owners have built the index. A single such owner
// does not block it.
func TestSearchWhileTheIndexIsBuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		find := func() error {
			_, err := c.node(1).coordinator.List(t.Context(), "orders", ListOptions{By: "t", Limit: 1})
			return err
		}
		for i, ok := range []bool{true, false} {
			store := c.node(i + 1).store
			store.set(func() { store.building = true })
			if err := find(); ok && err != nil {
				t.Error(err)
			} else if !ok {
				errorOf(t, err, api.CodeIndexBuilding)
			}
		}
		time.AfterFunc(indexBuildWait/2, func() {
			store := c.node(1).store
			store.set(func() { store.building = false })
		})
		assert.NoError(t, find(), "an index that is complete in a moment")
	})
}

func TestSearchErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := orders(t, 3, indexed)
		defer c.close()
		for _, test := range []struct {
			bucket string
			o      ListOptions
			want   string
		}{
			{"plain", ListOptions{By: "t"}, "--index t"},
			{"orders", ListOptions{By: "c"}, "it has c,t and t"},
			{"orders", ListOptions{Is: []string{"1"}}, "by="},
			{"orders", ListOptions{By: "t", Is: []string{"1", "2"}}, "only 1 fields"},
			{"orders", ListOptions{By: "t", Is: []string{"1"}, From: "2"}, "no further field"},
			{"orders", ListOptions{By: "t", Cursor: "x"}, "cursor is invalid"},
		} {
			test.o.Limit = 10
			_, err := c.node(1).coordinator.List(t.Context(), test.bucket, test.o)
			assert.ErrorContains(t, errorOf(t, err, api.CodeInvalidArgument), test.want, "%+v", test.o)
		}
		merges := request.Bucket{N: 3, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Index: "c,t", Merge: true}
		errorOf(t, c.node(1).buckets.Set(t.Context(), "merges", merges), api.CodeInvalidArgument)
	})
}

// One of three regions is removed while a search with r=each reads the keys of a page.
func TestPageReceiptDuringRegionChange(t *testing.T) {
	r := &api.Receipt{N: 9, Required: 6, Replied: 6}
	CombineReceipts(r, &api.Receipt{N: 6, Required: 4, Replied: 4})
	CombineReceipts(r, &api.Receipt{N: 6, Required: 4, Replied: 5})
	assert.Equal(t, 6, r.N)
	assert.Equal(t, 4, r.Required)
	assert.Equal(t, 4, r.Replied)
}
