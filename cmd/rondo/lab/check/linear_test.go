package check

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// registerRun generates the client history of one register, which is linearizable unless a bug is
// planted.
type registerRun struct {
	random  *rand.Rand
	mistake string
	// The current and previous values, and the current revision.
	values, before []string
	revision, last int
	told           []Op // operations whose responses contained a revision
	ops            []Op
}

func (r *registerRun) chance(percent int) bool { return r.random.IntN(100) < percent }

func (r *registerRun) change(values []string) {
	r.last += 1 + r.random.IntN(3)
	r.before, r.values, r.revision = r.values, values, r.last
}

// take applies an operation.
func (r *registerRun) take(o *Op) {
	token := strconv.Itoa(r.revision)
	there := len(r.values) > 0
	refused := o.ContextIn == EmptyContext && there || o.sendsToken() && o.ContextIn != token
	switch {
	case refused && r.mistake == "conditions ignored" && r.chance(10):
		refused = false
	case !refused && r.mistake == "refused and applied" && o.ContextIn != "" && r.chance(80):
		defer func() { o.Outcome, o.Refused, o.ContextOut = Fail, true, strconv.Itoa(r.last+1) }()
	}
	if refused {
		o.Outcome, o.Refused = Fail, true
		if there {
			o.ContextOut = token
		}
		return
	}
	lost := r.mistake == "lost writes" && r.chance(5)
	switch {
	case o.Kind == Read:
		o.Values = slices.Clone(r.values)
		if r.mistake == "stale reads" && r.chance(10) {
			o.Values = slices.Clone(r.before)
		}
	case o.Kind == Delete && there && !lost:
		r.change(nil)
	case o.Kind == Add && !lost:
		r.change(append(slices.Clone(r.values), o.Value))
	case o.Kind == Put && !lost:
		r.change([]string{o.Value})
	}
	o.ContextOut = strconv.Itoa(r.revision)
	if r.mistake == "revisions go back" && r.chance(5) {
		o.ContextOut = strconv.Itoa(max(r.revision-4, 1))
	}
	if r.revision == 0 {
		o.ContextOut = ""
	}
	if r.revision != 0 && o.Outcome == OK {
		r.told = append(r.told, *o)
	}
}

// condition returns the context of a recent response that a client could have received by now.
func (r *registerRun) condition(now int64) string {
	told := slices.DeleteFunc(slices.Clone(r.told), func(o Op) bool { return o.Return >= now })
	if len(told) == 0 || r.chance(40) {
		return EmptyContext
	}
	return told[max(0, len(told)-1-r.random.IntN(3))].ContextOut
}

// runRegister returns the history of concurrent clients on one key.
func runRegister(seed uint64, mistake string) []Op {
	r := &registerRun{random: rand.New(rand.NewPCG(seed, 3)), mistake: mistake}
	type moment struct {
		at int64
		op int
	}
	var effects []moment
	for client := range 5 {
		for i, now := 0, int64(client); i < 40; i++ {
			o := Op{
				ID: len(r.ops), Client: strconv.Itoa(client), Key: "k", Linearizable: true,
				Invoke: now + int64(r.random.IntN(30)),
				Kind:   []Kind{Read, Read, Read, Put, Add, Add, Delete}[r.random.IntN(7)],
			}
			if o.Kind == Put || o.Kind == Add {
				o.Value = fmt.Sprintf("%d-%d", client, i)
			}
			effect := o.Invoke + 1 + int64(r.random.IntN(20))
			o.Outcome, o.Return = OK, effect+1+int64(r.random.IntN(20))
			now = o.Return
			switch {
			case r.chance(3): // the client times out, but the request continues
				o.Outcome = Unknown
				effect += int64(r.random.IntN(500))
				fallthrough
			case !r.chance(5):
				effects = append(effects, moment{effect, len(r.ops)})
			default:
				o.Outcome = Fail
				if r.mistake == "dishonest failures" {
					effects = append(effects, moment{effect, len(r.ops)})
				}
			}
			r.ops = append(r.ops, o)
		}
	}
	slices.SortFunc(effects, func(a, b moment) int { return cmp.Compare(a.at, b.at) })
	for _, e := range effects {
		o := &r.ops[e.op]
		if o.Kind == Put && r.chance(50) {
			o.ContextIn = r.condition(o.Invoke)
		}
		said := o.Outcome
		r.take(o)
		if said != OK { // the response was lost
			o.Outcome, o.Refused, o.ContextOut, o.Values = said, false, "", nil
		}
	}
	return r.ops
}

func TestLinearizableHistories(t *testing.T) {
	for seed := range uint64(300) {
		r := History(runRegister(seed, ""))
		require.Empty(t, r.Violations, "seed %d", seed)
		require.LessOrEqual(t, r.Undecided, 0, "seed %d", seed)
	}
}

func TestHistoriesThatAreNotLinearizable(t *testing.T) {
	for mistake, rule := range map[string]Rule{
		"conditions ignored": Linearizable, "refused and applied": Rejected,
		"lost writes": Linearizable, "stale reads": Linearizable, "revisions go back": Linearizable,
		"dishonest failures": Rejected,
	} {
		t.Run(mistake, func(t *testing.T) {
			found := 0
			for seed := range uint64(20) {
				for _, v := range History(runRegister(seed, mistake)).Violations {
					if v.Rule == rule {
						found++
						t.Log(v)
						break
					}
				}
			}
			assert.GreaterOrEqual(t, found, 5, "histories with a violation, of 20")
		})
	}
}
