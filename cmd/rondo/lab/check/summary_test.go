package check

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const second = int64(time.Second)

func at(invoke, ret int64, o Op) Op { o.Invoke, o.Return = invoke, ret; return o }

func summary(ops []Op) Summary {
	s, _ := Summarize(ops)
	return s
}

func TestSummarize(t *testing.T) {
	weak := func(o *Op) { o.Strict = false }
	ops := []Op{
		with(at(0, second/2, put(1, "a", "x", EmptyContext, "1")), func(o *Op) { o.Node = "n1" }),
		with(at(second, 3*second/2, put(2, "a", "y", "1", "2")), func(o *Op) { o.Node = "n1" }),
		// The client timed out.
		with(at(second, 2*second, get(3, "b", "r")), func(o *Op) { o.Node, o.Outcome = "n2", Unknown }),
		// The operation is still in flight.
		with(at(2*second, 0, del(4, "c", "2", "")), func(o *Op) { o.Node, o.Outcome = "n2", Unknown }),
		// No node was reached.
		with(at(2*second, 5*second/2, put(5, "d", "z", EmptyContext, "")), func(o *Op) { o.Outcome = Fail }),
		// A value that was never written, which the summary does not check.
		with(at(6*second, 7*second, with(get(6, "b", "1", "x"), weak)), func(o *Op) { o.Key = "other" }),
		with(at(9*second, 9*second+1, with(get(7, "b", "s", "y"), weak)), func(o *Op) {
			o.Session = "mine"
		}),
		at(20*second, 21*second, final(get(8, "f", "s", "y"))),
	}
	got := summary(ops)
	want := Summary{
		Ops: 8, Finals: 1, Keys: 2, Span: 9*time.Second + 1,
		All:           OutcomeCounts{OK: 4, Fail: 1, Unknown: 1, Open: 1, Available: 4.0 / 6},
		LongestOutage: 5*time.Second + 500*time.Millisecond,
		Reads:         Quantiles{N: 2, P50: 1, P99: time.Second, Max: time.Second},
		Writes: Quantiles{
			N: 2, P50: time.Second / 2, P99: time.Second / 2, Max: time.Second / 2,
		},
		Staleness: Staleness{Reads: 2},
	}
	assert.Equal(t, want, got)
	line, err := json.Marshal(got)
	require.NoError(t, err)
	var back Summary
	err = json.Unmarshal(line, &back)
	require.NoError(t, err, "came back from JSON as %+v", back)
	assert.Equal(t, got, back, "came back from JSON as %+v", back)
}

func TestStaleness(t *testing.T) {
	read := func(at int64, values ...string) Op {
		return with(get(at, "r", "", values...), func(o *Op) { o.Strict = false })
	}
	writes := []Op{
		put(0, "a", "x", EmptyContext, "1"), put(100, "a", "y", "1", "2"), put(200, "a", "z", "2", "3"),
		put(201, "b", "s", EmptyContext, "4"),
	}
	tests := []struct {
		name  string
		read  Op
		reads int
		age   time.Duration // -1 = not stale
	}{
		{"all there", read(1000, "z", "s"), 1, -1},
		{"a sibling missed", read(1000, "z"), 1, 1000 - 206},
		{"one version behind", read(1000, "y", "s"), 1, 1000 - 205},
		{"two versions behind", read(1000, "x", "s"), 1, 1000 - 105},
		{"nothing there", read(1000), 1, 1000 - 5},
		{"during the last writes", read(203, "y"), 1, -1},
		{"at the very moment of the acknowledgement", read(205, "y"), 1, -1},
		{"just after", read(207, "y", "s"), 1, 2},
		{"strict", with(read(1000), func(o *Op) { o.Strict = true }), 0, -1},
		{"final", with(read(1000), func(o *Op) { o.Final = true }), 0, -1},
		{"with a context", with(read(1000), func(o *Op) { o.ContextIn = "3" }), 0, -1},
		{"unanswered", with(read(1000), func(o *Op) { o.Outcome = Unknown }), 0, -1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			want := Staleness{Reads: tt.reads}
			if tt.age >= 0 {
				want.Stale, want.Age = 1, Quantiles{N: 1, P50: tt.age, P99: tt.age, Max: tt.age}
			}
			if got := summary(append([]Op{tt.read}, writes...)).Staleness; got != want {
				t.Errorf("got %+v, want %+v", got, want)
			}
		})
	}
}

// A read does not list the deletes that it has seen, so an empty result may be up to date.
func TestStalenessAfterDeletes(t *testing.T) {
	got := summary([]Op{
		put(0, "a", "x", EmptyContext, "1"), del(10, "a", "1", "2"),
		with(get(20, "b", ""), func(o *Op) { o.Strict = false }),
		put(30, "a", "y", "2", "3"),
		with(get(40, "b", ""), func(o *Op) { o.Strict = false }),
	}).Staleness
	if want := (Staleness{
		Reads: 2, Stale: 1, Age: Quantiles{N: 1, P50: 5, P99: 5, Max: 5},
	}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestQuantiles(t *testing.T) {
	var all []time.Duration
	for i := 100; i > 0; i-- {
		all = append(all, time.Duration(i))
	}
	for n, want := range map[int]Quantiles{
		0: {}, 1: {1, 1, 1, 1}, 2: {2, 1, 2, 2}, 99: {99, 50, 99, 99}, 100: {100, 50, 99, 100},
	} {
		if got := NewQuantiles(append([]time.Duration(nil), all[100-n:]...)); got != want {
			t.Errorf("of %d: got %+v, want %+v", n, got, want)
		}
	}
}
