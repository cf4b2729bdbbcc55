package check

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// txnOp returns a successful operation on a key set. It is read-only if it has no value.
func txnOp(invoke, end int64, value string, steps ...Step) Op {
	o := Op{ID: int(invoke), Key: "set", Kind: Txn, Value: value, Steps: steps, Invoke: invoke, Return: end, Outcome: OK}
	if value == "" {
		o.Kind = Read
	}
	return o
}

func (o Op) withOutcome(outcome Outcome) Op {
	o.Outcome = outcome
	return o
}

func (o Op) withFailedCondition() Op {
	o.Refused = true
	return o.withOutcome(Fail)
}

func addStep(key string) Step { return Step{Key: key, Kind: Add} }

func readStep(key string, values ...string) Step { return Step{Key: key, Kind: Read, Values: values} }

func (s Step) onlyIf(values ...string) Step {
	s.Conditional = true
	s.Values = values
	return s
}

// forSearch adds a delete of another key, so that Porcupine checks the history.
func forSearch(ops []Op) []Op {
	return append(slices.Clone(ops), txnOp(-200, -100, "delete", Step{Key: "other", Kind: Delete}))
}

// Both algorithms find the classic anomalies, and accept the correct histories that resemble them.
func TestTransactionAnomalies(t *testing.T) {
	both := txnOp(1, 10, "a", addStep("x"), addStep("y"))
	seesBoth := txnOp(20, 21, "", readStep("x", "a"), readStep("y", "a"))
	seesNone := txnOp(11, 12, "", readStep("x"), readStep("y"))
	notSerializable := []Rule{Serializable}
	for name, test := range map[string]struct {
		want []Rule
		ops  []Op
	}{
		"sequential":               {nil, []Op{both, seesBoth}},
		"concurrent read":          {nil, []Op{both, txnOp(2, 3, "", readStep("x"), readStep("y"))}},
		"failed read":              {nil, []Op{both, seesNone.withOutcome(Fail)}},
		"unknown and not applied":  {nil, []Op{both.withOutcome(Unknown), seesNone}},
		"unknown and applied late": {nil, []Op{both.withOutcome(Unknown), seesNone, seesBoth}},
		"unknown and half applied": {notSerializable, []Op{both.withOutcome(Unknown), txnOp(20, 21, "", readStep("x", "a"), readStep("y"))}},
		"lost transaction":         {notSerializable, []Op{both, seesNone}},
		"fractured read":           {notSerializable, []Op{both, txnOp(2, 3, "", readStep("x", "a"), readStep("y"))}},
		"fractured single reads":   {notSerializable, []Op{both, txnOp(2, 3, "", readStep("x", "a")), txnOp(4, 5, "", readStep("y"))}},
		"read from the future":     {notSerializable, []Op{both, txnOp(-2, -1, "", readStep("x", "a"))}},
		"aborted read":             {[]Rule{Rejected}, []Op{both.withOutcome(Fail), seesBoth}},
		"applied twice":            {[]Rule{Duplicate}, []Op{both, txnOp(20, 21, "", readStep("x", "a", "a"))}},
		"value of another key":     {[]Rule{Phantom}, []Op{both, txnOp(20, 21, "", readStep("z", "a"))}},
		"lost update": {notSerializable, []Op{
			txnOp(1, 10, "a", addStep("x").onlyIf()),
			txnOp(2, 11, "b", addStep("x").onlyIf()),
		}},
		"write skew": {notSerializable, []Op{
			txnOp(1, 10, "a", addStep("x"), readStep("y").onlyIf()),
			txnOp(2, 11, "b", addStep("y"), readStep("x").onlyIf()),
		}},
		"long fork": {notSerializable, []Op{
			txnOp(1, 10, "a", addStep("x")),
			txnOp(2, 11, "b", addStep("y")),
			txnOp(3, 12, "", readStep("x", "a"), readStep("y")),
			txnOp(4, 13, "", readStep("x"), readStep("y", "b")),
		}},
		"causal reverse": {notSerializable, []Op{
			txnOp(1, 10, "", readStep("x"), readStep("y", "b")),
			txnOp(2, 3, "a", addStep("x")),
			txnOp(4, 5, "b", addStep("y")),
		}},
		"key twice":     {[]Rule{Malformed}, []Op{txnOp(1, 2, "a", addStep("x"), addStep("x"))}},
		"missing steps": {[]Rule{Malformed}, []Op{txnOp(0, 1, ""), both}},
	} {
		t.Run(name, func(t *testing.T) {
			assert.ElementsMatch(t, test.want, rules(History(test.ops)), "by dependencies")
			assert.ElementsMatch(t, test.want, rules(History(forSearch(test.ops))), "by search")
		})
	}
}

func TestTransactionsThatRemoveValues(t *testing.T) {
	for name, test := range map[string]struct {
		want []Rule
		last Op
	}{
		"current values":         {nil, txnOp(5, 6, "", readStep("x", "b"), readStep("y"))},
		"replaced value":         {[]Rule{Serializable}, txnOp(5, 6, "", readStep("x", "a", "b"))},
		"deleted value":          {[]Rule{Serializable}, txnOp(5, 6, "", readStep("y", "a"))},
		"a condition fails":      {nil, txnOp(5, 6, "c", addStep("x").onlyIf("b"), addStep("y").onlyIf("a")).withFailedCondition()},
		"a true condition fails": {[]Rule{Serializable}, txnOp(5, 6, "c", addStep("x").onlyIf("b"), addStep("y").onlyIf()).withFailedCondition()},
	} {
		report := History([]Op{
			txnOp(1, 2, "a", addStep("x"), addStep("y")),
			txnOp(3, 4, "b", Step{Key: "x", Kind: Put}, Step{Key: "y", Kind: Delete}),
			test.last,
		})
		assert.ElementsMatch(t, test.want, rules(report), name)
	}
}

func TestBalances(t *testing.T) {
	account := func(key string, balance int, transfers ...string) Step {
		return Step{Key: key, Kind: Read, Balance: balance, Values: transfers}
	}
	transfer := txnOp(1, 10, "a", Step{Key: "x", Kind: Add, Amount: -5}, Step{Key: "y", Kind: Add, Amount: 5})
	for name, test := range map[string]struct {
		want []Rule
		read []Step
	}{
		"all accounts":     {nil, []Step{account("x", -5, "a"), account("y", 5, "a")}},
		"one account":      {nil, []Step{account("x", -5, "a")}},
		"half a transfer":  {[]Rule{Balance}, []Step{account("x", -5, "a"), account("y", 0)}},
		"twice the amount": {[]Rule{Balance}, []Step{account("x", -10, "a"), account("y", 10, "a")}},
	} {
		assert.ElementsMatch(t, test.want, rules(History([]Op{transfer, txnOp(2, 3, "", test.read...)})), name)
	}
}

func TestTransactionEvidence(t *testing.T) {
	var saved bytes.Buffer
	require.NoError(t, Save(&saved, []Op{
		txnOp(1, 2, "a", addStep("x"), addStep("y")),
		txnOp(3, 4, "", readStep("x", "a")),
		txnOp(5, 6, "", readStep("y")),
		txnOp(7, 8, "", readStep("y")),
	}))
	ops, err := Load(&saved)
	require.NoError(t, err)

	violations := History(ops).Violations
	require.Len(t, violations, 1)
	assert.Equal(t, "#1 ended before the start of #5, and #5 misses a write of #1", violations[0].Detail)
	assert.Equal(t, []Op{ops[0], ops[2]}, Shrink(ops, violations[0]))
	assert.Contains(t, History(forSearch(ops)).String(), "explains the response to #5\n")
}

// randomTxnHistory executes overlapping transactions one at a time. This share of the reads misses the
// last write, which is a violation unless another order explains it.
func randomTxnHistory(random *rand.Rand, staleShare float64) (ops []Op) {
	state := map[string][]string{}
	for i := range int64(20) {
		var value string
		var steps []Step
		for _, k := range random.Perm(3)[:1+random.IntN(3)] {
			key := fmt.Sprint("k", k)
			values := state[key]
			if random.IntN(2) == 0 {
				value = fmt.Sprint("v", i)
				state[key] = append(slices.Clone(values), value)
				steps = append(steps, addStep(key))
				continue
			}
			if len(values) > 0 && random.Float64() < staleShare {
				values = values[:len(values)-1]
			}
			steps = append(steps, readStep(key, values...))
		}
		o := txnOp(10*i-random.Int64N(30), 10*i+random.Int64N(30), value, steps...)
		if random.IntN(10) == 0 {
			o.Outcome = Unknown
		}
		ops = append(ops, o)
	}
	return ops
}

func TestTransactionCheckersAgree(t *testing.T) {
	violations := 0
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		correct := randomTxnHistory(random, 0)
		require.Empty(t, History(correct).Violations, "seed %d", seed)
		require.Empty(t, History(forSearch(correct)).Violations, "seed %d", seed)

		stale := randomTxnHistory(random, 0.1)
		found := rules(History(stale))
		require.Equal(t, found, rules(History(forSearch(stale))), "seed %d", seed)
		violations += len(found)
	}
	assert.Greater(t, violations, 50)
}
