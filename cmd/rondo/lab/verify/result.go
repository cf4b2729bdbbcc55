package verify

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/humanize"
)

// A history with fewer operations is inconclusive.
const (
	minWrites = 50 // acknowledged
	minReads  = 50 // strict, including final ones
)

// Result is the result of a verification.
type Result struct {
	History []check.Op
	Report  check.Report
	Summary check.Summary
	// Strict means that read and write quorums overlap. Otherwise the quorum rules do not apply.
	Strict bool

	Converged   bool          // all replicas of every key became equal within ConvergenceTimeout
	ConvergedIn time.Duration // from the call of Finish until then, or until it gave up
	Unconverged []string      // keys whose replicas did not become equal, or did not all respond

	Events   []Event
	NotRead  []string // keys for which a final read failed
	Problems []string // why the history is not sufficient for a verdict
}

// collectProblems collects the reasons why the history is not sufficient.
func (r *Result) collectProblems(early bool) {
	say := func(format string, args ...any) {
		r.Problems = append(r.Problems, fmt.Sprintf(format, args...))
	}
	if early {
		say("it was ended before the final reads")
	}
	if n := len(r.Unconverged); n > 0 {
		say("the replicas of %s did not all answer and agree in time", humanize.Plural(n, "key"))
	}
	if n := len(r.NotRead); n > 0 {
		say("%s could not be read at the end", humanize.Plural(n, "key"))
	}
	if n := r.Report.Undecided; n > 0 {
		say("it would take too long to find out whether %s is linearizable", humanize.Plural(n, "key"))
	}
	r.Problems = append(r.Problems, historyLengthProblems(r.Report)...)
}

// historyLengthProblems says why a history is too short to prove anything; nil = it is not.
func historyLengthProblems(r check.Report) []string {
	switch {
	case r.Writes == 0:
		return []string{"no write was acknowledged"}
	case r.Finals == 0:
		return []string{"there are no final reads"}
	case r.Writes < minWrites || r.StrictReads < minReads:
		return []string{
			fmt.Sprintf("%d acknowledged writes and %d strict reads are too few", r.Writes, r.StrictReads),
		}
	}
	return nil
}

// Verdict returns "PASS", "FAIL: …" with the number of violations, or "INCONCLUSIVE: …" with the
// reasons. A pass that depends on check.Report.PossibleLosses says so.
func (r *Result) Verdict() string {
	switch n := len(r.Report.Violations); {
	case n > 0:
		return "FAIL: " + humanize.Plural(n, "violation")
	case len(r.Problems) > 0:
		return "INCONCLUSIVE: " + strings.Join(r.Problems, "; ")
	case len(r.Report.PossibleLosses) > 0:
		first := r.Report.PossibleLosses[0]
		return fmt.Sprintf("PASS only if a node has lost data during the run: key %q: %s, but that write was never acknowledged", first.Key, first.Detail)
	}
	return "PASS"
}

// CheckHistory checks an existing history, which another program may have recorded.
func CheckHistory(ops []check.Op) *Result {
	r := &Result{History: ops}
	r.Summary, r.Report = check.Summarize(ops)
	r.Strict = slices.ContainsFunc(ops, func(o check.Op) bool { return o.Strict && !o.Final })
	r.collectProblems(false)
	return r
}
