package check

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestReceiptsDigestsAndSets(t *testing.T) {
	receipt := func(o Op, want, acked, wantDurable, durable int) Op {
		o.Want, o.Acked, o.WantDurable, o.Durable = want, acked, wantDurable, durable
		return o
	}
	digest := func(o Op, node, digest string) Op {
		o.Node, o.Digest = node,
			digest
		return final(o)
	}
	weak := func(o Op) Op { o.Strict = false; return o }
	unknown := func(o Op) Op { o.Outcome, o.ContextOut = Unknown, ""; return o }
	a, b := add(0, "u", "a", EmptyContext, "1"), add(10, "u", "b", "1", "2") // b replaces a and carries it
	values := func(v ...string) []string { return v }
	tests := []struct {
		name string
		ops  []Op
		want []Rule
	}{
		{"a receipt as asked", []Op{receipt(put(0, "a", "x", EmptyContext, "1"), 2, 2, 1, 1)}, nil},
		{"a receipt beyond what was asked", []Op{receipt(put(0, "a", "x", EmptyContext, "1"), 2, 3, 1, 3)}, nil},
		{"too few replicas", []Op{receipt(put(0, "a", "x", EmptyContext, "1"), 2, 1, 0, 0)}, []Rule{Receipt}},
		{"too few replicas for a read", []Op{receipt(get(0, "a", "1"), 2, 1, 0, 0)}, []Rule{Receipt}},
		{"too few durable", []Op{receipt(put(0, "a", "x", EmptyContext, "1"), 2, 2, 2, 1)}, []Rule{Receipt}},
		{"too few durable for a delete", []Op{receipt(del(0, "a", EmptyContext, "1"), 2, 2, 2, 1)}, []Rule{Receipt}},
		{"too few, and not OK", []Op{unknown(receipt(put(0, "a", "x", EmptyContext, "1"), 2, 1, 2, 0))}, nil},
		{"a receipt below zero", []Op{receipt(put(0, "a", "x", EmptyContext, "1"), 0, -1, 0, 0)}, []Rule{Malformed, Receipt}},

		{"digests equal", []Op{digest(get(0, "f", ""), "n1", "d"), digest(get(10, "f", ""), "n2", "d")}, nil},
		{"digests differ", []Op{digest(get(0, "f", ""), "n1", "d"), digest(get(10, "f", ""), "n2", "e")}, []Rule{Diverged}},
		{"versions differ, and so do digests: said once", []Op{
			put(-10, "a", "x", EmptyContext, "1"), digest(get(0, "f", "", "x"), "n1", "d"),
			digest(weak(get(10, "f", "")), "n2", "e"),
		}, []Rule{Diverged}},
		{"no digest taken", []Op{digest(get(0, "f", ""), "n1", "d"), digest(get(10, "f", ""), "n2", "")}, nil},
		{"a digest before the end", []Op{with(get(0, "f", ""), func(o *Op) { o.Digest = "d" })}, []Rule{Malformed}},

		{"elements all there", []Op{a, b, show(20, "2", values("with b"), values("b", "a")), final(show(30, "2", values("with b"), values("a", "b")))}, nil},
		{"an element lost on the way", []Op{a, b, show(20, "2", values("with b"), values("b"))}, []Rule{LostElement}},
		{"in a weak read whose version covers it", []Op{a, b, weak(show(20, "2", values("with b"), values("b")))}, []Rule{LostElement}},
		{"a weak read may be old", []Op{a, b, weak(show(20, "1", values("with a"), values("a")))}, nil},
		{"a strict read may not", []Op{a, b, show(20, "1", values("with a"), values("a"))}, []Rule{LostElement, Quorum}},
		{"nor a final one, of a weak add", []Op{weak(a), final(weak(show(20, "", nil, nil)))}, []Rule{Lost, LostElement}},
		{"an add under way", []Op{a, show(3, "", nil, nil)}, nil},
		{"an unknown add may be missing", []Op{unknown(a), final(show(20, "", nil, nil))}, nil},
		{"an unknown add may be there", []Op{unknown(a), final(show(20, "1", values("with a"), values("a")))}, nil},
		{"blamed once", []Op{a, b, show(20, "2", values("with b"), values("b")), show(30, "2", values("with b"), values("b"))}, []Rule{LostElement}},
		{"a delete took it", []Op{a, del(10, "u", "1", "2"), show(20, "3", nil, nil)}, nil},
		{"an unknown delete may have taken it", []Op{a, unknown(del(10, "u", "1", "")), show(20, "3", nil, nil)}, nil},
		{"a delete that knew nothing of it took nothing", []Op{a, b, del(20, "u", "1", "3"), show(30, "4", values("with b"), values("a"))}, []Rule{LostElement}},
		{"a put without a context may have taken it", []Op{a, add(10, "v", "b", "", "2"), show(20, "2", values("with b"), values("b"))}, nil},
		{"a put of something else took it", []Op{a, put(10, "u", "x", "1", "2"), show(20, "2", values("x"), nil)}, nil},
		{"one that failed did not", []Op{a, with(put(10, "u", "x", "1", ""), func(o *Op) { o.Outcome = Fail }), show(20, "1", values("with a"), nil)}, []Rule{LostElement}},
		{"an element out of nowhere", []Op{a, show(20, "1", values("with a"), values("a", "z"))}, []Rule{Phantom}},
		{"an element of the future", []Op{show(0, "", nil, values("b")), add(10, "u", "b", EmptyContext, "2")}, []Rule{Phantom}},
		{"an element whose add failed", []Op{with(a, func(o *Op) { o.Outcome, o.ContextOut = Fail, "" }), show(20, "", nil, values("a"))}, []Rule{Rejected}},
		{"one element twice", []Op{a, with(add(10, "u", "a", "1", "2"), func(o *Op) { o.Value = "again" })}, []Rule{Malformed}},
		{"a read that adds", []Op{with(get(0, "a", ""), func(o *Op) { o.Element = "a" })}, []Rule{Malformed}},
		{"a put that shows", []Op{with(put(0, "a", "x", EmptyContext, "1"), func(o *Op) { o.Elements = values("a") })}, []Rule{Malformed}},
		{"elements of another key", []Op{a, with(show(20, "", nil, values("a")), func(o *Op) { o.Key = "other" })}, []Rule{Phantom}},

		{"a context given twice means what its sender was shown", []Op{
			put(0, "a", "x", EmptyContext, "1"), weak(get(10, "b", "t")), weak(get(20, "a", "t", "x")),
			put(30, "a", "y", "t", "2"), final(get(40, "f", "2", "y")),
		}, nil},
		{"older than its context, which it gives back", []Op{
			put(0, "a", "x", EmptyContext, "1"), put(10, "a", "y", "1", "2"),
			with(get(20, "b", "2", "x"), func(o *Op) { o.Strict, o.ContextIn = false, "2" }),
		}, []Rule{Session}},
		{"the same by the client who wrote", []Op{
			put(0, "a", "x", EmptyContext, "1"), put(10, "a", "y", "1", "2"),
			with(get(20, "a", "2", "x"), func(o *Op) { o.Strict, o.ContextIn = false, "2" }),
		}, []Rule{Session}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := History(slices.Clone(tt.ops))
			if got := rules(r); !slices.Equal(got, tt.want) {
				t.Errorf("got %v, want %v\n%v", got, tt.want, r)
			}
			assert.LessOrEqual(t, len(r.Violations), max(len(tt.want), 1), "said more than once: %v", r)
		})
	}
}

func TestFallbackReplicasAndExpiry(t *testing.T) {
	fallbacks := func(o Op, n int) Op { o.Sloppy, o.Fallbacks, o.Strict = true, n, false; return o }
	sloppy := func(o Op) Op { o.Sloppy = true; return o }
	expires := func(o Op, at, skew int64) Op { o.Expires, o.Skew = at, skew; return o }
	unknown := func(o Op) Op { o.Outcome, o.ContextOut = Unknown, ""; return o }
	weak := func(o Op) Op { o.Strict = false; return o }
	digest := func(o Op, node, digest string) Op {
		o.Node, o.Digest = node,
			digest
		return final(o)
	}
	x, y := put(0, "a", "x", EmptyContext, "1"), put(10, "a", "y", "1", "2") // y replaces x
	tests := []struct {
		name string
		ops  []Op
		want []Rule
	}{
		{"fallback replicas that were allowed", []Op{fallbacks(x, 1), final(get(20, "f", "1", "x"))}, nil},
		{"fallback replicas that nobody allowed", []Op{with(x, func(o *Op) { o.Fallbacks, o.Strict = 1, false })}, []Rule{Receipt}},
		{"fallback replicas in a read that allowed none", []Op{x, with(get(20, "b", "1", "x"), func(o *Op) { o.Fallbacks, o.Strict = 1, false })}, []Rule{Receipt}},
		{"strict, with fallback replicas", []Op{with(x, func(o *Op) { o.Fallbacks, o.Sloppy = 1, true })}, []Rule{Malformed}},
		{"what fallback replicas took may be missed", []Op{fallbacks(x, 1), get(20, "b", "")}, nil},
		{"but not in the end", []Op{fallbacks(x, 1), final(weak(get(20, "f", "")))}, []Rule{Lost}},
		{"a delete that fallback replicas took may be missed", []Op{x, fallbacks(del(10, "a", "1", "2"), 1), get(20, "b", "1", "x")}, nil},
		{"but not in the end either", []Op{x, fallbacks(del(10, "a", "1", "2"), 1), final(get(20, "f", "1", "x"))}, []Rule{Zombie}},
		{"what fallback replicas took and a quorum has shown may not be missed", []Op{fallbacks(x, 1), get(20, "b", "1", "x"), get(30, "c", "")}, []Rule{Backwards}},
		{"what fallback replicas have shown may be", []Op{fallbacks(x, 1), fallbacks(get(20, "b", "1", "x"), 1), get(30, "c", "")}, nil},
		{"fallback replicas show no phantom", []Op{fallbacks(get(20, "b", "1", "x"), 1)}, []Rule{Phantom}},
		{"nor two versions of which one replaced the other", []Op{x, y, fallbacks(get(20, "b", "2", "y", "x"), 1)}, []Rule{Stale}},
		{"nor what is older than the context", []Op{fallbacks(x, 1), fallbacks(with(get(20, "b", ""), func(o *Op) { o.ContextIn = "1" }), 1)}, []Rule{Session}},
		{"allowed, and none was needed: as strict as ever", []Op{sloppy(x), sloppy(get(20, "b", ""))}, []Rule{Quorum}},

		{"shown before it expires", []Op{expires(x, 100, 10), get(80, "b", "1", "x")}, nil},
		{"missing before it expires", []Op{expires(x, 100, 10), get(80, "b", "")}, []Rule{Quorum}},
		{"either, around that time", []Op{expires(x, 100, 10), get(91, "b", ""), get(101, "b", "1", "x")}, nil},
		{"shown afterwards", []Op{expires(x, 100, 10), get(111, "b", "1", "x")}, []Rule{Expired}},
		{"shown afterwards, by a weak read", []Op{expires(x, 100, 10), weak(get(111, "b", "1", "x"))}, []Rule{Expired}},
		{"a read that began before may show it", []Op{expires(x, 100, 10), with(get(110, "b", "1", "x"), func(o *Op) { o.Return = 200 })}, nil},
		{"missing afterwards, in the end", []Op{expires(x, 100, 10), final(get(120, "f", ""))}, nil},
		{"lost before, in the end", []Op{expires(x, 100, 10), final(weak(get(50, "f", "")))}, []Rule{Lost}},
		{"one that nobody knows of is never too late", []Op{unknown(expires(x, 100, 10)), get(500, "b", "1", "x")}, nil},
		{"what it replaced does not come back", []Op{x, expires(y, 100, 10), final(weak(get(120, "f", "1", "x")))}, []Rule{Stale}},
		{"what it replaced is not missed with it", []Op{x, expires(y, 100, 10), final(get(120, "f", ""))}, nil},
		{"what was beside it is", []Op{x, expires(put(10, "a", "z", EmptyContext, "3"), 100, 10), final(weak(get(120, "f", "")))}, []Rule{Lost}},
		{"what replaced it stays", []Op{expires(x, 100, 10), y, final(weak(get(120, "f", "")))}, []Rule{Lost}},
		{"a session may miss it afterwards", []Op{expires(x, 100, 10), with(weak(get(120, "b", "")), func(o *Op) { o.ContextIn = "1" })}, nil},
		{"and not before", []Op{expires(x, 100, 10), with(weak(get(20, "b", "")), func(o *Op) { o.ContextIn = "1" })}, []Rule{Session}},
		{"two final reads, it expires between them", []Op{expires(x, 100, 10), final(get(90, "f", "1", "x")), final(get(108, "g", ""))}, nil},
		{"two final reads, before it expires", []Op{expires(x, 100, 10), final(get(20, "f", "1", "x")), final(weak(get(30, "g", "")))}, []Rule{Diverged}},
		{"two replicas hold different objects, it expires between", []Op{
			expires(x, 100, 10), digest(weak(get(96, "f", "1", "x")), "n1", "d"),
			digest(weak(get(101, "f", "")), "n2", "e"),
		}, []Rule{Diverged}},
		{"a failed one never was", []Op{with(expires(x, 100, 10), func(o *Op) { o.Outcome, o.ContextOut = Fail, "" }), get(20, "b", "1", "x")}, []Rule{Rejected}},
		{"a read that expires", []Op{expires(get(0, "a", ""), 100, 0)}, []Rule{Malformed}},
		{"a skew below zero", []Op{expires(x, 100, -1)}, []Rule{Malformed}},
		{"a skew beyond all times", []Op{expires(x, 100, math.MaxInt64), get(20, "b", ""), get(30, "b", "1", "x")}, nil},
		{"elements of what has expired", []Op{expires(add(0, "u", "a", EmptyContext, "1"), 50, 5), show(60, "", nil, nil)}, nil},
		{"elements of what has not", []Op{expires(add(0, "u", "a", EmptyContext, "1"), 50, 5), show(20, "", nil, nil)}, []Rule{LostElement, Quorum}},

		{"deleted, and forgotten by all", []Op{x, del(10, "a", "1", "2"), get(20, "b", ""), digest(get(30, "f", ""), "n1", "nothing"), digest(get(40, "f", ""), "n2", "nothing")}, nil},
		{"deleted, and forgotten by one", []Op{x, del(10, "a", "1", "2"), digest(get(30, "f", ""), "n1", "nothing"), digest(get(40, "f", ""), "n2", "d")}, []Rule{Diverged}},
		{"deleted, forgotten and written again with the old context", []Op{
			x, del(10, "a", "1", "2"), get(20, "b", ""), put(30, "a", "z", "2", "3"),
			final(get(40, "f", "3", "z")),
		}, nil},
		{"and brought back by a late copy", []Op{x, del(10, "a", "1", "2"), get(20, "b", ""), get(30, "b", "1", "x")}, []Rule{Zombie}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := rules(History(slices.Clone(tt.ops))); !slices.Equal(got, tt.want) {
				t.Errorf("got %v, want %v\n%v", got, tt.want, History(tt.ops))
			}
		})
	}
}

func TestLoadNamesTheOperation(t *testing.T) {
	var b bytes.Buffer
	err := Save(&b, []Op{
		put(0, "a", "x", EmptyContext, "1"), get(10, "a", "1", "x"), get(20, "a", "1", "x"),
	})
	require.NoError(t, err)
	text := b.String()
	lines := strings.SplitAfter(text, "\n")
	tests := []struct{ name, text, want string }{
		{"the last line cut", text[:len(text)-9], "operation 3, the last one, was cut"},
		{"a line in the middle", lines[0] + "{\"id\":\n" + lines[2], "operation 2"},
		{"an unknown field", lines[0] + "\n" + `{"what":1}` + "\n", "operation 2: json: unknown field"},
		{"something else", "hello\n", "operation 1:"},
	}
	for _, tt := range tests {
		ops, err := Load(strings.NewReader(tt.text))
		require.ErrorContains(t, err, tt.want, tt.name)
		assert.Nil(t, ops, tt.name)
	}
	ops, err := Load(strings.NewReader("\n" + strings.TrimSuffix(text, "\n")))
	require.NoError(t, err, "without its last newline")
	assert.Len(t, ops, 3, "without its last newline")
}

// When the clock does not advance, events are still ordered as they were recorded.
func TestRecorderInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Recorder
		w := r.Invoke(Op{
			Client: "a", Key: "k", Kind: Put, Value: "x", ContextIn: EmptyContext,
			Strict: true,
		})
		r.Return(w, func(o *Op) { o.Outcome, o.ContextOut = OK, "1" })
		w = r.Invoke(Op{Client: "a", Key: "k", Kind: Put, Value: "y", ContextIn: "1", Strict: true})
		r.Return(w, func(o *Op) { o.Outcome, o.ContextOut = OK, "2" })
		g := r.Invoke(Op{Client: "b", Key: "k", Kind: Read, Strict: true})
		r.Return(g, func(o *Op) { o.Outcome, o.Values = OK, []string{"x"} })
		if got, want := rules(History(r.History())), []Rule{Quorum}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

// A history grows beyond its initial allocation, and timestamps stay unique.
func TestRecorderGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Recorder
		for i := range 3 * chunkSize {
			require.Equal(t, i, r.Invoke(Op{Kind: Read, Key: "k"}))
			r.Return(i, func(o *Op) { o.Outcome = OK })
		}
		last := int64(0)
		for i, o := range r.History() {
			require.Equal(t, i, o.ID, "operation %d", i)
			require.Greater(t, o.Invoke, last, "operation %d", i)
			require.Greater(t, o.Return, o.Invoke, "operation %d", i)
			last = o.Return
		}
		assert.Equal(t, 3*chunkSize, r.Len())
		assert.Greater(t, r.Now(), last)
	})
}

// add and show build histories of sets by hand.
func add(at int64, client, element, in, out string) Op {
	return with(put(at, client, "with "+element, in, out), func(o *Op) { o.Element = element })
}

func show(at int64, out string, values, elements []string) Op {
	return with(get(at, "r", out, values...), func(o *Op) { o.Elements = elements })
}

func TestContextOfALostVersion(t *testing.T) {
	weakRead := func(at int64, context string, values ...string) Op {
		return with(get(at, "a", context, values...), func(o *Op) { o.Strict = false })
	}
	acknowledged := put(0, "w", "x", EmptyContext, "1")
	unacknowledged := with(put(0, "w", "x", EmptyContext, ""), func(o *Op) { o.Outcome = Unknown })
	seen := weakRead(20, "1", "x")
	missed := with(weakRead(40, ""), func(o *Op) { o.ContextIn = "1" })

	excused := History([]Op{unacknowledged, seen, missed})
	assert.Empty(t, excused.Violations)
	assert.Len(t, excused.PossibleLosses, 1)

	for name, history := range map[string][]Op{
		"acknowledged":      {acknowledged, seen, missed},
		"read at quorum":    {unacknowledged, get(10, "b", "1", "x"), seen, missed},
		"returned later on": {unacknowledged, seen, missed, weakRead(60, "1", "x")},
	} {
		assert.Equal(t, []Rule{Session}, rules(History(history)), name)
	}
}
