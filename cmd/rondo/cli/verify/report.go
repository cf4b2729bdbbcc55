package verify

import (
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
)

// Limits of the text report.
const (
	maxKeys   = 5  // keys to list
	maxEvents = 40 // events to list
)

// rules explains what a violation of each rule means for an application. The most severe come
// first.
var rules = []struct {
	rule    check.Rule
	meaning string
}{
	{check.Lost, "An acknowledged write is gone, and no later write replaced it: data loss."},
	{check.LostElement, "An acknowledged addition to a set is missing, although every writer merged the siblings that it read."},
	{check.Phantom, "A read returned a value that was never written: it is corrupt, or belongs to another key."},
	{check.Zombie, "A deleted value has reappeared."},
	{check.Rejected, "A write that was reported as not applied took effect: an application that retried it has a duplicate."},
	{check.Receipt, "A successful response is based on fewer replicas than requested: the write is less durable, or the read less current, than guaranteed."},
	{check.Diverged, "The replicas still differ, although all faults have ended and all replicas have been read."},
	{check.Quorum, "A quorum read missed an earlier acknowledged quorum write: the application read stale data."},
	{check.Backwards, "A quorum read returned older data than an earlier one: reads are not monotonic."},
	{check.Session, "A client that sent its context did not see its own earlier reads or writes."},
	{check.Stale, "A superseded version was returned next to its replacement: the application has to resolve the same conflict again."},
	{check.Expired, "A value was returned after its TTL had expired."},
	{check.Linearizable, "The history of a key in a linearizable bucket is not linearizable: a read was stale, or a write was lost or applied twice."},
	{check.Balance, "Transfers between accounts have changed the total: a transaction was applied or read in part."},
	{check.Serializable, "Transactions are not strictly serializable: one was lost, was visible in part, or read stale data."},
	{check.Duplicate, "A response contains the same version twice."},
	{check.Malformed, "The history itself is invalid: the program that recorded it has a bug, or the contexts in the responses are wrong."},
}

// violationJSON is the JSON form of a check.Violation.
type violationJSON struct {
	Rule    check.Rule `json:"rule"`
	Key     string     `json:"key"`
	Detail  string     `json:"detail"`
	Meaning string     `json:"meaning"`
	Ops     []check.Op `json:"ops"`
}

// PrintReport prints the result of a verification. Unless it passed, PrintReport returns a silent
// error with the exit code.
func PrintReport(s *shell.Session, result *verify.Result) error {
	if err := s.PrintResult(reportDocument(result), reportText(result)); err != nil {
		return err
	}
	switch {
	case len(result.Report.Violations) > 0:
		return shell.SilentExitError(shell.ExitFailure)
	case len(result.Problems) > 0: // inconclusive
		return shell.SilentExitError(shell.ExitUnavailable)
	}
	return nil
}

// verdictText returns the verdict, with the number of violations of each rule.
func verdictText(result *verify.Result) string {
	countByRule := map[check.Rule]int{}
	for _, v := range result.Report.Violations {
		countByRule[v.Rule]++
	}
	var counts []string
	for _, entry := range rules {
		if count := countByRule[entry.rule]; count > 0 {
			counts = append(counts, fmt.Sprintf("%s %s", shell.FormatCount(count), entry.rule))
		}
	}

	switch {
	case len(counts) > 0:
		return result.Verdict() + ": " + strings.Join(counts, ", ") + "."
	case len(result.Problems) > 0:
		return result.Verdict() + "."
	}
	return result.Verdict() + ": no violations in " + shell.Plural(result.Report.Ops, "operation") + "."
}

// reportText returns the text report: the verdict, the statistics, and examples of the violations.
func reportText(result *verify.Result) string {
	return verdictText(result) + "\n\n" + statisticsText(result) + violationsText(result)
}

// statisticsText describes the load, the cluster's availability and latency, and what was checked.
func statisticsText(result *verify.Result) string {
	var out strings.Builder
	row := func(label, format string, args ...any) {
		fmt.Fprintf(&out, "%-12s %s\n", label, fmt.Sprintf(format, args...))
	}
	summary := result.Summary
	report := result.Report

	row("Operations", "%s on %s in %s", shell.FormatCount(summary.Ops-summary.Finals), shell.Plural(summary.Keys, "key"), shell.Duration(summary.Span))
	row("", "%s acknowledged, %s with an unknown outcome", shell.Plural(report.Writes, "write"), shell.FormatCount(report.Unknown))

	completed := summary.All.OK + summary.All.Fail + summary.All.Unknown
	availability := fmt.Sprintf("%.2f %%", 100*summary.All.Available)
	if summary.All.OK < completed && summary.All.Available > 0.9999 {
		availability = "over 99.99 %" // do not round up to 100 %
	}
	row("Succeeded", "%s (%s of %s); longest time without any success: %s", availability, shell.FormatCount(summary.All.OK), shell.FormatCount(completed), shell.Duration(summary.LongestOutage))
	row("Latency", "reads %s; writes %s", quantilesText(summary.Reads), quantilesText(summary.Writes))

	row("Checked", "%s, %s, final reads of %s", shell.Plural(report.StrictReads, "strict read"), shell.Plural(report.Elements, "set element"), shell.Plural(report.Finals, "key"))
	if slices.ContainsFunc(result.History, func(o check.Op) bool { return len(o.Steps) > 0 }) {
		row("", "%s", shell.Plural(report.Transactions, "transaction"))
	}
	if !result.Strict {
		row("", "at these consistency levels, reads and writes need not overlap, so stale reads are not violations")
	}
	if staleness := summary.Staleness; staleness.Reads > 0 {
		row("Staleness", "%s of %s without a quorum guarantee or a context missed an acknowledged write; age of the missed writes: %s", shell.FormatCount(staleness.Stale), shell.Plural(staleness.Reads, "read"), quantilesText(staleness.Age))
	}

	switch { // neither applies to a history from a file
	case result.Converged:
		row("Convergence", "all replicas were in sync %s after the load", shell.Duration(result.ConvergedIn))
	case len(result.Unconverged) > 0:
		row("Convergence", "not within %s: %s", shell.Duration(result.ConvergedIn), truncatedKeyList(result.Unconverged))
	}
	if len(result.NotRead) > 0 {
		row("Not read", "%s", truncatedKeyList(result.NotRead))
	}
	if events := result.Events; len(events) > 0 {
		row("Events", "%s", shell.Plural(len(events), "event"))
		for _, event := range events[max(0, len(events)-maxEvents):] {
			row("", "%s", eventLine(event))
		}
	}
	return out.String()
}

// violationsText shows the first violation of each rule, with a minimal history that proves it.
func violationsText(result *verify.Result) string {
	var out strings.Builder
	violations := result.Report.Violations
	shown := 0
	for _, entry := range rules {
		i := slices.IndexFunc(violations, func(v check.Violation) bool { return v.Rule == entry.rule })
		if i < 0 {
			continue
		}
		shown++
		first := violations[i]
		fmt.Fprintf(&out, "\n%d. %s: key %s\n   %s\n   Here %s.\n\n", shown, first.Rule, shell.Quote(first.Key), entry.meaning, first.Detail)
		for _, op := range check.Shrink(result.History, first) {
			out.WriteString("   " + op.String() + "\n")
		}
	}
	if more := len(violations) - shown; more > 0 {
		fmt.Fprintf(&out, "\nAnd %s more; -o json lists all.\n", shell.FormatCount(more))
	}
	return out.String()
}

func quantilesText(q check.Quantiles) string {
	if q.N == 0 {
		return "none"
	}
	return fmt.Sprintf("p50 %s, p99 %s, max %s", shell.Duration(q.P50), shell.Duration(q.P99), shell.Duration(q.Max))
}

// truncatedKeyList lists up to maxKeys keys, and the number of the remaining ones.
func truncatedKeyList(keys []string) string {
	text := strings.Join(keys[:min(len(keys), maxKeys)], ", ")
	if more := len(keys) - maxKeys; more > 0 {
		text += fmt.Sprintf(" and %s more", shell.FormatCount(more))
	}
	return text
}

// reportDocument returns the JSON report. Fields that end in _ns are durations in nanoseconds.
func reportDocument(result *verify.Result) map[string]any {
	violations := []violationJSON{}
	for _, v := range result.Report.Violations {
		for _, entry := range rules {
			if entry.rule == v.Rule {
				violations = append(violations, violationJSON{Rule: v.Rule, Key: v.Key, Detail: v.Detail, Meaning: entry.meaning, Ops: v.Ops})
			}
		}
	}

	verdict, _, _ := strings.Cut(result.Verdict(), ":")
	document := map[string]any{
		"verdict":             strings.ToLower(verdict),
		"message":             verdictText(result),
		"problems":            nonNilCopy(result.Problems),
		"violations":          violations,
		"writes_acknowledged": result.Report.Writes,
		"writes_unknown":      result.Report.Unknown,
		"strict_reads":        result.Report.StrictReads,
		"transactions":        result.Report.Transactions,
		"keys_final":          result.Report.Finals,
		"strict":              result.Strict,
		"summary":             result.Summary,
	}
	if result.ConvergedIn > 0 { // not known for a history from a file
		document["converged"] = result.Converged
		document["converged_in_ns"] = result.ConvergedIn.Nanoseconds()
		document["unsettled"] = nonNilCopy(result.Unconverged)
		document["not_read"] = nonNilCopy(result.NotRead)
		document["events"] = nonNilCopy(result.Events)
	}
	return document
}

// nonNilCopy returns a copy of items that is encoded as [] and not as null if it is empty.
func nonNilCopy[T any](items []T) []T { return append([]T{}, items...) }
