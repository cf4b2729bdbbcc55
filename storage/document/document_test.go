package document

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/storage/vclock"
)

// writer makes versions as a store does.
type writer struct {
	actor vclock.Actor
	clock *uint64
}

func (w writer) next(d Document) Version {
	*w.clock++
	return Version{Dot: vclock.Dot{Actor: w.actor, Counter: d.Seen.NextCounter(w.actor)}, Time: *w.clock}
}

// failer is a test, or a run of a model.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

func (w writer) patch(t failer, d Document, patch string) Document {
	t.Helper()
	v := w.next(d)
	if err := d.Patch(v, []byte(patch)); err != nil {
		t.Fatalf("%s: %v", patch, err)
	}
	d.Seen = d.Seen.With(v.Dot)
	return d
}

func (w writer) put(t failer, d Document, value string, covers vclock.Clock) Document {
	t.Helper()
	v, b := w.next(d), []byte(value)
	if value == "" {
		b = nil
	}
	if err := d.Put(v, b, covers); err != nil {
		t.Fatalf("%s: %v", value, err)
	}
	d.Seen = d.Seen.With(v.Dot)
	return d
}

func shows(t *testing.T, what string, d Document, want string) {
	t.Helper()
	decoded, err := Decode(d.Encode())
	require.NoError(t, err)
	for _, d := range []Document{d, decoded} {
		if got := string(d.AppendJSON(nil)); got != want {
			t.Errorf("%s: %s, want %s", what, got, want)
		}
	}
}

// The examples of RFC 7396, appendix A, as far as both sides are objects.
func TestMergePatch(t *testing.T) {
	for _, c := range [][3]string{
		{`{"a":"b"}`, `{"a":"c"}`, `{"a":"c"}`},
		{`{"a":"b"}`, `{"b":"c"}`, `{"a":"b","b":"c"}`},
		{`{"a":"b"}`, `{"a":null}`, `{}`},
		{`{"a":"b","b":"c"}`, `{"a":null}`, `{"b":"c"}`},
		{`{"a":["b"]}`, `{"a":"c"}`, `{"a":"c"}`},
		{`{"a":"c"}`, `{"a":["b"]}`, `{"a":["b"]}`},
		{`{"a":{"b":"c"}}`, `{"a":{"b":"d","c":null}}`, `{"a":{"b":"d"}}`},
		{`{"a":[{"b":"c"}]}`, `{"a":[1]}`, `{"a":[1]}`},
		{`{"e":null}`, `{"a":1}`, `{"a":1,"e":null}`},
		{`{}`, `{"a":{"bb":{"ccc":null}}}`, `{"a":{"bb":{}}}`},
		{`{"a":1}`, `{"a":{"b":2}}`, `{"a":{"b":2}}`},
		{`{"a":{"b":2}}`, `{"a":1}`, `{"a":1}`},
		{`{"a":{"b":2}}`, `{"a":{"b":null}}`, `{"a":{}}`},
		{`{"n":1.50,"s":"\u00fc<"}`, `{}`, `{"n":1.50,"s":"\u00fc<"}`},
		{`{"$":10,"$$":20}`, `{"$$":21}`, `{"$":10,"$$":21}`},
		{`{"$":10,"$$":20}`, `{"$$":null}`, `{"$":10}`},
		{`{"$":10,"$$":20}`, `{"$$":{"$add":1}}`, `{"$":10,"$$":21}`},
		{`{}`, `{"$version":2,"":1}`, `{"":1,"$version":2}`},
		{`{}`, `{"a":{"$type":"Cat"},"b":{"$$":2},"c":{"$id":1,"x":2}}`, `{"a":{"$type":"Cat"},"b":{"$$":2},"c":{"$id":1,"x":2}}`},
		{`{"":{"$inc":1}}`, `{"b":[{"$ref":1}]}`, `{"":{"$inc":1},"b":[{"$ref":1}]}`},
		{`{"n":5}`, `{"n":{"$add":-7},"m":{"$add":2}}`, `{"m":2,"n":-2}`},
	} {
		w := writer{1, new(uint64)}
		d := w.put(t, Document{}, c[0], vclock.Clock{})
		shows(t, c[0]+" + "+c[1], w.patch(t, d, c[1]), c[2])
	}
}

func TestBounds(t *testing.T) {
	value := []byte(`{"n":5}`)
	for patch, want := range map[string]string{
		`{"n":{"$add":-5,"$min":0}}`:         `{"n":0}`,
		`{"n":{"$add":4,"$min":9,"$max":9}}`: `{"n":9}`,
		`{"m":{"$add":1,"$max":1}}`:          `{"m":1,"n":5}`,
	} {
		got, err := PatchJSON(value, []byte(patch))
		assert.NoError(t, err, patch)
		assert.Equal(t, want, string(got))
	}

	for _, patch := range []string{
		`{"n":{"$add":-6,"$min":0}}`,
		`{"n":{"$add":5,"$max":9}}`,
		`{"n":{"$add":0,"$min":6}}`,
		`{"new":{"n":{"$add":-1,"$min":0}}}`,
	} {
		_, err := PatchJSON(value, []byte(patch))
		assert.ErrorIs(t, err, ErrOutOfBounds, patch)
		assert.ErrorContains(t, err, `"n"`)
		assert.NoError(t, CheckPatch([]byte(patch)))
		assert.ErrorIs(t, new(Document).Patch(Version{}, []byte(patch)), errBoundsInMerge, patch)
	}

	for _, bounds := range []string{`"$min":null`, `"$min":"0"`, `"$max":9.5`, `"$min":2,"$max":1`} {
		assert.Error(t, CheckPatch([]byte(`{"n":{"$add":1,`+bounds+`}}`)), bounds)
	}
}

func TestMistypedOperatorIsRejected(t *testing.T) {
	for _, patch := range []string{
		`{"n":{"$inc":1}}`,
		`{"n":{"$ADD":1}}`,
		`{"n":{"$add ":1}}`,
		`{"n":{"add":-1,"$min":0}}`,
		`{"n":{"$add":-1},"$min":0}`,
		`{"n":{"\u0024inc":1}}`,
		`{"n":{"":1}}`,
		`{"n":{"$inc":1,"$max":9}}`,
		`{"n":{"$max":9}}`,
		`{"n":{"$add":1,"max":9}}`,
		`{"$inc":{"n":1}}`,
		`{"$set":{"n":1}}`,
		`{"$unset":{"n":""}}`,
		`{"new":{"n":{"$inc":1}}}`,
	} {
		got, err := PatchJSON([]byte(`{"n":5}`), []byte(patch))
		if !errors.Is(err, ErrUnknownOperator) {
			t.Errorf("%s: got %s and error %v, want %v", patch, got, err, ErrUnknownOperator)
		}
	}
}

func TestArrayOperatorIsRejected(t *testing.T) {
	for patch, advice := range map[string]string{
		`{"tags":{"$push":"db"}}`:                `{"tags":{"db":true}}`,
		`{"tags":{"$append":3}}`:                 `{"tags":{"MEMBER":true}}`,
		`{"tags":{"$addToSet":{"$each":["a"]}}}`: `{"tags":{"MEMBER":true}}`,
		`{"tags":{"$remove":null}}`:              `{"tags":{"MEMBER":null}}`,
		`{"a":{"b":{"$pull":"db"},"c":{}}}`:      `{"a":{"b":{"db":null}}}`,
		`{"$push":{"tags":"db"},"n":1}`:          `{"tags":{"db":true}}`,
	} {
		err := CheckPatch([]byte(patch))
		assert.ErrorIs(t, err, ErrUnknownOperator, patch)
		assert.ErrorContains(t, err, "send "+advice, patch)
	}
	for _, data := range []string{`{"$push":"db"}`, `{"a":{"$push":"db","b":1}}`, `{"a":[{"$push":"db"}]}`} {
		assert.NoError(t, CheckPatch([]byte(data)), data)
	}
}

func TestSetPatchKeepsArray(t *testing.T) {
	for _, members := range []string{`{}`, `{"db":true}`, `{"db":null}`, `{ "db" : false , "x" : true }`} {
		_, err := PatchJSON([]byte(`{"a":{"tags": [ "go", "db" ] }}`), []byte(`{"a":{"tags":`+members+`}}`))
		assert.ErrorIs(t, err, ErrNotSet, members)
	}
	for _, c := range []struct{ value, patch string }{
		{`{"a":[ ]}`, `{"a":{"db":true}}`},
		{`{"a":"["}`, `{"a":{"db":true}}`},
		{`{"a":[1]}`, `{"a":{"b":1,"c":true}}`},
	} {
		got, err := PatchJSON([]byte(c.value), []byte(c.patch))
		assert.NoError(t, err, c)
		assert.Equal(t, c.patch, string(got), c)
	}
}

func TestConcurrentChanges(t *testing.T) {
	clock := new(uint64)
	a, b := writer{1, clock}, writer{2, clock}
	start := a.put(t, Document{}, `{"name":"x","visits":5}`, vclock.Clock{})
	for _, c := range []struct {
		what        string
		left, right func(Document) Document
		want        string
	}{
		{
			"different members",
			func(d Document) Document { return a.patch(t, d, `{"name":"y"}`) },
			func(d Document) Document { return b.patch(t, d, `{"city":"z"}`) },
			`{"city":"z","name":"y","visits":5}`,
		},
		{
			"the same member: the later one",
			func(d Document) Document { return a.patch(t, d, `{"name":"y"}`) },
			func(d Document) Document { return b.patch(t, d, `{"name":"z"}`) },
			`{"name":"z","visits":5}`,
		},
		{
			"additions",
			func(d Document) Document { return a.patch(t, d, `{"visits":{"$add":1}}`) },
			func(d Document) Document { return b.patch(t, d, `{"visits":{"$add":2}}`) },
			`{"name":"x","visits":8}`,
		},
		{
			"an addition and a new value",
			func(d Document) Document { return a.patch(t, d, `{"visits":{"$add":1}}`) },
			func(d Document) Document { return b.patch(t, d, `{"visits":100}`) },
			`{"name":"x","visits":101}`,
		},
		{
			"an addition and a removal",
			func(d Document) Document { return a.patch(t, d, `{"visits":{"$add":1}}`) },
			func(d Document) Document { return b.patch(t, d, `{"visits":null}`) },
			`{"name":"x","visits":1}`,
		},
		{
			"a change and a delete",
			func(d Document) Document { return a.patch(t, d, `{"name":"y"}`) },
			func(d Document) Document { return b.put(t, d, "", d.Seen) },
			`{"name":"y"}`,
		},
		{
			"a write and a write with an older context",
			func(d Document) Document { return a.patch(t, d, `{"city":"z"}`) },
			func(d Document) Document { return b.put(t, d, `{"only":1}`, d.Seen) },
			`{"city":"z","only":1}`,
		},
	} {
		left, right := c.left(start), c.right(start)
		shows(t, c.what, Join(left, right), c.want)
		shows(t, c.what, Join(right, left), c.want)
		again := Join(Join(left, right), left)
		assert.Equal(t, Join(left, right), again, c.what)
	}
}

func TestRefusals(t *testing.T) {
	w := writer{1, new(uint64)}
	d := w.put(t, Document{}, `{"n":9223372036854775807,"s":"x","o":{}}`, vclock.Clock{})
	deep := ""
	for range MaxDepth + 2 {
		deep = `{"a":` + cmpOr(deep, "1") + `}`
	}
	for patch, want := range map[string]error{
		`{"n":{"$add":1}}`: ErrNotNumber, `{"s":{"$add":1}}`: ErrNotNumber,
		`{"o":{"$add":1}}`: ErrNotNumber,
		`[1]`:              ErrInvalid, ``: ErrInvalid, `{"a"`: ErrInvalid, deep: ErrInvalid,
		`{"$add":1}`: ErrInvalid,
	} {
		if err := d.Patch(w.next(d), []byte(patch)); !errors.Is(err, want) {
			t.Errorf("%.40s: %v, want %v", patch, err, want)
		}
	}
	read := d.Seen
	d = writer{2, w.clock}.patch(t, d, `{"n":{"$add":-1}}`)
	assert.ErrorIs(t, d.Put(w.next(d), []byte(`{}`), read), ErrUnseenAdditions, "a write that has not seen an addition")
	shows(t, "after refusals", d, `{"n":9223372036854775806,"o":{},"s":"x"}`)
}

// A writer needs to have seen only those additions that still count.
func TestRemovedAdditionsNeedNotBeSeen(t *testing.T) {
	clock := new(uint64)
	a, b := writer{1, clock}, writer{2, clock}
	d := a.patch(t, Document{}, `{"n":{"$add":1}}`)
	d = b.patch(t, d, `{"n":5}`)
	seen := vclock.Clock{}.With(vclock.Dot{Actor: 2, Counter: 1}) // of that patch alone
	d = b.put(t, d, `{"n":6}`, seen)
	shows(t, "what replaces a number that was set", d, `{"n":6}`)
}

// What a change costs does not grow with the depth of what is in it.
func TestDeepValuesCostNoMore(t *testing.T) {
	const size = 1 << 20
	w, text := writer{1, new(uint64)}, strings.Repeat("x", size)
	deep := strings.Repeat(`{"a":`, MaxDepth) + `"` + text + `"` + strings.Repeat("}", MaxDepth)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	d := w.patch(t, w.put(t, Document{}, deep, vclock.Clock{}), deep)
	runtime.ReadMemStats(&after)
	assert.LessOrEqual(t, after.TotalAlloc-before.TotalAlloc, uint64(10*size), "bytes taken by two changes")
	shows(t, "a deep value", d, deep)
}

// Fields use far more memory than their JSON text.
func TestTooManyMembers(t *testing.T) {
	w := writer{1, new(uint64)}
	many := func(from, count int) string {
		b := []byte("{")
		for i := range count {
			b = fmt.Appendf(b, `"%d":1,`, from+i)
		}
		return string(b[:len(b)-1]) + "}"
	}
	var d Document
	err := d.Patch(w.next(d), []byte(many(0, MaxFields+1)))
	assert.ErrorIs(t, err, ErrTooManyFields, "all at once")
	d = w.patch(t, d, many(0, MaxFields))
	other := writer{2, w.clock}.patch(t, Document{}, many(MaxFields, 10))
	for _, d := range []Document{d, Join(d, other)} {
		assert.ErrorIs(t, d.Patch(w.next(d), []byte(`{"x":{"y":1}}`)), ErrTooManyFields, "one by one")
		w.patch(t, d, `{"1":null,"2":2}`)
	}
}

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		" {} ":                            `{}`,
		"{\"a\":true\n,\"a\":-1.5e3}":     `{"a":-1.5e3}`,
		`{"\u0061":"\u007d","":{"b":[]}}`: `{"":{"b":[]},"a":"\u007d"}`,
		`{ "a" : 1 , "b":[ {"]":"}"}, "\\", "\"" ] }`: `{"a":1,"b":[ {"]":"}"}, "\\", "\"" ]}`,
	} {
		w := writer{1, new(uint64)}
		shows(t, text, w.put(t, Document{}, text, vclock.Clock{}), want)
	}
}

func cmpOr(a, b string) string {
	if a == "" {
		return b
	}
	return a
}

// change is one change in a history. The model knows which changes each of them has seen, and
// nothing of clocks and sums.
type change struct {
	time  int
	seen  map[int]bool
	sets  map[string]int // members with a new value
	drops map[string]bool
	adds  map[string]int
}

// modelOf returns what a reader of all these changes must be shown.
func modelOf(all []change) map[string]int {
	out := map[string]int{}
	for _, name := range names {
		replaces := func(by int, c int) bool { // whether by has replaced what c did to the member
			_, set := all[by].sets[name]
			return (set || all[by].drops[name]) && all[by].seen[c]
		}
		exists, value := false, 0
		for i, c := range all {
			gone := slices.ContainsFunc(all, func(by change) bool { return replaces(by.time, i) })
			if v, set := c.sets[name]; set && !gone {
				exists, value = true, v // the later one
			}
		}
		for i, c := range all {
			n, added := c.adds[name]
			gone := slices.ContainsFunc(all, func(by change) bool { return replaces(by.time, i) })
			if added && !gone {
				exists, value = true, value+n
			}
		}
		if exists {
			out[name] = value
		}
	}
	return out
}

var names = []string{"a", "b", "c"}

// Random histories on several replicas, in which versions arrive late, twice and in any order,
// converge to the model's result.
func TestHistories(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const replicas = 3
		clock := new(uint64)
		var (
			all  []change
			docs [replicas]Document
			seen [replicas]map[int]bool
			old  []Document
			had  []map[int]bool
		)
		for i := range seen {
			seen[i] = map[int]bool{}
		}
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			at := rapid.IntRange(0, replicas-1).Draw(t, "replica")
			w := writer{vclock.Actor(at + 1), clock}
			name := rapid.SampledFrom(names).Draw(t, "member")
			n := rapid.IntRange(-3, 9).Draw(t, "n")
			c := change{time: len(all), seen: maps.Clone(seen[at])}
			switch kind := rapid.IntRange(0, 8).Draw(t, "kind"); kind {
			case 0:
				c.sets = map[string]int{name: n}
				docs[at] = w.patch(t, docs[at], fmt.Sprintf(`{%q:%d}`, name, n))
			case 1:
				c.drops = map[string]bool{name: true}
				docs[at] = w.patch(t, docs[at], fmt.Sprintf(`{%q:null}`, name))
			case 2, 3:
				c.adds = map[string]int{name: n}
				docs[at] = w.patch(t, docs[at], fmt.Sprintf(`{%q:{"$add":%d}}`, name, n))
			case 4:
				c.sets = map[string]int{name: n}
				c.drops = map[string]bool{"a": true, "b": true, "c": true}
				docs[at] = w.put(t, docs[at], fmt.Sprintf(`{%q:%d}`, name, n), docs[at].Seen)
			case 5: // all have the last delete, and some of them have collected it already
				c.drops = map[string]bool{"a": true, "b": true, "c": true}
				whole := Join(Join(docs[0], docs[1]), docs[2])
				for i := range all {
					c.seen[i] = true
				}
				whole = w.put(t, whole, "", whole.Seen)
				for i := range docs {
					docs[i], seen[i] = whole, maps.Clone(c.seen)
					seen[i][c.time] = true
					if rapid.Bool().Draw(t, "collected") {
						own := vclock.Dot{Actor: vclock.Actor(i + 1)}
						own.Counter = whole.Seen.NextCounter(own.Actor) - 1
						docs[i] = Document{Seen: vclock.Clock{}.WithUpTo(own)}
					}
				}
				old, had = nil, nil // refused from now on
			case 6: // a writer that has read all replicas forgets the removals that all of them had
				before := docs
				for i := range before {
					docs[at] = Join(docs[at], before[i])
					maps.Copy(seen[at], seen[i])
				}
				docs[at].PruneRemovedSums(func(removal vclock.Dot) bool {
					return !slices.ContainsFunc(before[:], func(d Document) bool { return !d.Seen.Contains(removal) })
				})
				continue
			default: // a state arrives, maybe an old one
				old, had = append(old, docs[at]), append(had, maps.Clone(seen[at]))
				from := rapid.IntRange(0, len(old)-1).Draw(t, "from")
				to := rapid.IntRange(0, replicas-1).Draw(t, "to")
				docs[to] = Join(docs[to], old[from])
				maps.Copy(seen[to], had[from])
				continue
			}
			seen[at][c.time] = true
			all = append(all, c)
		}
		want, err := json.Marshal(modelOf(all))
		require.NoError(t, err)
		for range 3 { // in any order
			order := rand.Perm(replicas)
			end := Join(Join(docs[order[0]], docs[order[1]]), docs[order[2]])
			got := string(end.AppendJSON(nil))
			if !end.Exists() || got == "{}" {
				got = "{}"
			}
			if got != string(want) {
				t.Fatalf("%s, want %s: %+v", got, want, all)
			}
		}
	})
}

func FuzzDecode(f *testing.F) {
	w := writer{1, new(uint64)}
	d := Document{}
	_ = d.Put(w.next(d), []byte(`{"a":{"b":[1]},"n":1}`), vclock.Clock{})
	f.Add(d.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		d, err := Decode(b)
		if err != nil {
			return
		}
		d.AppendJSON(nil)
		if !d.Exists() && len(d.AppendJSON(nil)) > 0 {
			t.Errorf("JSON of a document that does not exist: got %.200q, want empty", d.AppendJSON(nil))
		}
	})
}

func TestForgottenSumsLeaveNothing(t *testing.T) {
	w := writer{1, new(uint64)}
	added := w.patch(t, Document{}, `{"a":{"n":{"$add":1}},"m":{"$add":2}}`)
	d := w.patch(t, added, `{"a":null}`)
	assert.Equal(t, 1, CountRemovedSums(d.Encode()), "removed sums before pruning")
	d.PruneRemovedSums(func(vclock.Dot) bool { return true })
	assert.Zero(t, CountRemovedSums(d.Encode()), "after pruning")
	assert.Len(t, d.root.children, 1, "after pruning")
	shows(t, "joined with an old version", Join(d, added), `{"m":2}`)
}

// A replica has collected a delete. A patch arrives that was made without knowing of it.
func TestWithoutCollected(t *testing.T) {
	clock := new(uint64)
	a, b := writer{1, clock}, writer{2, clock}
	version := func(d Document, w writer) vclock.Sibling {
		s := vclock.Sibling{Dot: vclock.Dot{Actor: w.actor, Counter: d.Seen.NextCounter(w.actor) - 1}, Time: *clock, ContentType: vclock.TypeDocument, Value: d.Encode()}
		if !d.Exists() {
			s.Expiry = vclock.ExpiryDeleted
		}
		return s
	}
	first := a.patch(t, Document{}, `{"card":"4111"}`)
	deleted := a.put(t, first, "", first.Seen)
	deletion := version(deleted, a)
	stable := *clock
	patched := b.patch(t, first, `{"visits":1}`)
	patch := version(patched, b)
	created := b.patch(t, Document{}, `{"visits":1}`)

	for name, test := range map[string]struct {
		siblings []vclock.Sibling
		clock    vclock.Clock
		held     vclock.Object
		kept     int
	}{
		"the patch alone":                       {[]vclock.Sibling{patch}, patched.Seen, vclock.Object{}, 0},
		"with the delete":                       {[]vclock.Sibling{patch, deletion}, patched.Seen.Join(deleted.Seen), vclock.Object{}, 2},
		"the delete is not collected":           {[]vclock.Sibling{patch}, patched.Seen, vclock.Object{Clock: deleted.Seen, Siblings: []vclock.Sibling{deletion}}, 1},
		"only the clock of the delete is known": {[]vclock.Sibling{patch}, patched.Seen, vclock.Object{Clock: deleted.Seen}, 0},
		"a new document and the delete":         {[]vclock.Sibling{version(created, b), deletion}, created.Seen.Join(deleted.Seen), vclock.Object{}, 1},
	} {
		got := WithoutCollected(vclock.Object{Clock: test.clock, Siblings: test.siblings}, test.held, stable)
		if len(got.Siblings) != test.kept {
			t.Errorf("%s: %d versions are kept, want %d", name, len(got.Siblings), test.kept)
		}
	}
}

func TestOnlyObjectsCanBePatched(t *testing.T) {
	for _, value := range [][]byte{nil, {}, []byte("1"), []byte("[]"), []byte("text")} {
		_, err := PatchJSON(value, []byte(`{"a":1}`))
		assert.ErrorIs(t, err, ErrNotObject, "%q", value)
	}
}

func TestPatchRenamesNoField(t *testing.T) {
	_, err := PatchJSON([]byte(`{"\ud83d":1,"\ud83e":2}`), []byte(`{"x":1}`))
	assert.ErrorIs(t, err, ErrUnpatchable)

	patched, err := PatchJSON([]byte(`{"\uFFFD\ud83d\ude00":1}`), []byte(`{"x":1}`))
	require.NoError(t, err)
	assert.JSONEq(t, `{"\uFFFD\ud83d\ude00":1,"x":1}`, string(patched))
}
