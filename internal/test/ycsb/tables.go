package main

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

const (
	// sectionSummary draws on several parts, and sectionCPU is the second section of the throughput part.
	// The others are named after their parts.
	sectionSummary = "summary"
	sectionCPU     = "cpu"

	// notMeasured fills a cell without a result.
	notMeasured = "–"

	// minAchievedShare is the share of an offered rate that a system must achieve. Below it, the
	// latency mostly tells how long the run was.
	minAchievedShare = 0.95
)

var allSections = append([]string{sectionSummary, sectionCPU}, allParts...)

// section is generated Markdown for a place in the page.
type section struct {
	name     string
	markdown string
}

func (r results) sections() []section {
	var sections []section
	if r.Throughput != nil {
		sections = append(sections,
			section{partThroughput, throughputTables(r.Throughput.Runs) + "\n" + r.Throughput.Setting.sentenceWithDuration()},
			section{sectionCPU, cpuTable(r.Throughput.Runs) + "\n" + r.Throughput.Setting.machineSentence()},
		)
	}
	if r.Latency != nil {
		sections = append(sections, section{partLatency, latencyTable(r.Latency.Runs) + "\n" + r.Latency.Setting.sentenceWithDuration()})
	}
	if r.Kill != nil {
		sections = append(sections, section{partKill, killTable(r.Kill.Runs) + "\n" + r.Kill.Setting.sentence()})
	}
	if r.ManyKeys != nil {
		sections = append(sections, section{partManyKeys, manyKeysTable(r.ManyKeys.Runs) + "\n" + r.ManyKeys.Setting.sentenceWithDuration() + "The bulk load is timed as a whole.\n"})
	}
	if r.Distance != nil {
		sections = append(sections, section{partDistance, distanceSection(r.Distance)})
	}
	if r.ScaleOut != nil {
		sections = append(sections, section{partScaleOut, scaleOutSection(r.ScaleOut)})
	}
	if r.Large != nil {
		sections = append(sections, section{partLarge, largeTable(r.Large.Runs) + "\n" + r.Large.Setting.sentenceWithDuration()})
	}
	if r.Tail != nil {
		sections = append(sections, section{partTail, tailTable(r.Tail) + "\n" + r.Tail.Setting.sentence()})
	}
	if r.Sustained != nil {
		sections = append(sections, section{partSustained, sustainedTable(r.Sustained.Runs) + "\n" + r.Sustained.Setting.sentenceWithDuration()})
	}
	if r.SmallCache != nil {
		sections = append(sections, section{partSmallCache, largeTable(r.SmallCache.Runs) + "\n" + r.SmallCache.Setting.sentenceWithDuration()})
	}
	if r.Container != nil {
		sections = append(sections, section{partContainer, containerTable(r.Container.Runs) + "\n" + r.Container.Setting.sentence()})
	}
	if r.Recovery != nil {
		sections = append(sections, section{partRecovery, recoveryTables(r.Recovery.Runs) + "\n" + r.Recovery.Setting.sentence()})
	}
	if r.HeavyWriter != nil {
		sections = append(sections, section{partHeavyWriter, heavyWriterTable(r.HeavyWriter.Runs) + "\n" + r.HeavyWriter.Setting.machineSentence()})
	}
	if r.BeyondMemory != nil {
		sections = append(sections, section{partBeyondMemory, beyondMemoryTables(r.BeyondMemory.Runs) + "\n" + r.BeyondMemory.Setting.machineSentence()})
	}
	return sections
}

func (s setting) sentence() string {
	rounds := fmt.Sprintf("Medians of %d rounds", s.Rounds)
	if s.Rounds == 1 {
		rounds = "One round"
	}
	text := fmt.Sprintf("%s with %s records and %d threads.\n%s", rounds, formatCount(float64(s.Records)), s.Threads, s.machineSentence())
	if s.Pinned {
		text += "The data files were pinned in the page cache.\n"
	}
	return text
}

// sentenceWithDuration is sentence for the parts that measure each workload for a fixed time.
func (s setting) sentenceWithDuration() string {
	if s.WriteDuration != "" {
		return s.sentence() + fmt.Sprintf("Each run takes %s, or %s in workload A.\n", s.Duration, s.WriteDuration)
	}
	return s.sentence() + fmt.Sprintf("Each run takes %s.\n", s.Duration)
}

// machineSentence names the commit, the date and the machine. Every table has it.
func (s setting) machineSentence() string {
	_, commit, _ := strings.Cut(s.Rondo, "+")
	versions := "Go " + strings.TrimPrefix(s.Go, "go")
	if s.Etcd != "" {
		versions += " and etcd " + s.Etcd
	}
	return fmt.Sprintf("Measured at commit %s on %s, on %d cores, with %s.\n", commit, s.Date, s.Cores, versions)
}

// table builds a Markdown table.
type table struct {
	strings.Builder
}

func newTable(headings ...string) *table {
	t := &table{}
	t.row(headings...)
	t.row(slices.Repeat([]string{"---"}, len(headings))...)
	return t
}

func (t *table) row(cells ...string) {
	for _, cell := range cells {
		t.WriteString(strings.TrimRight("| "+cell, " ") + " ")
	}
	t.WriteString("|\n")
}

func throughputRuns(runs []throughputRun, system string, w workload) []throughputRun {
	return filter(runs, func(r throughputRun) bool { return r.System == system && r.Workload == w.name })
}

// measuredWorkloads returns the workloads that have a run.
func measuredWorkloads(runs []throughputRun) []workload {
	return filter(allWorkloads, func(w workload) bool {
		return slices.ContainsFunc(runs, func(r throughputRun) bool { return r.Workload == w.name })
	})
}

// measuredSystems returns the systems that have a run.
func measuredSystems[Run interface{ system() string }](runs []Run) []string {
	return filter(allSystems, func(system string) bool {
		return slices.ContainsFunc(runs, func(r Run) bool { return r.system() == system })
	})
}

func medianThroughput(runs []throughputRun) float64 {
	return medianOf(runs, func(r throughputRun) float64 { return r.OpsPerSecond })
}

// throughputTables compares each system of Rondo with its rival.
func throughputTables(runs []throughputRun) string {
	measured := measuredSystems(runs)
	systems := filter(measured, func(system string) bool { return !isEtcd(system) })
	for _, system := range []string{systemRondo, systemHTTP} {
		hasColumn := slices.ContainsFunc(systems, func(shown string) bool { return rivals[shown] == rivals[system] })
		if !hasColumn && slices.Contains(measured, rivals[system]) {
			systems = append(systems, system) // for the column of its rival
		}
	}
	var tables []string
	for _, system := range systems {
		t := newTable("Workload", systemTitles[system]+" (ops/s)", systemTitles[rivals[system]]+" (ops/s)", "Ratio", "Ratio in each round", "Failed (Rondo / etcd)")
		for _, w := range measuredWorkloads(runs) {
			t.row(throughputRow(runs, system, w)...)
		}
		tables = append(tables, t.String())
	}
	return strings.Join(tables, "\n")
}

func throughputRow(runs []throughputRun, system string, w workload) []string {
	ours := throughputRuns(runs, system, w)
	theirs := throughputRuns(runs, rivals[system], w)
	row := []string{fmt.Sprintf("%s (%s)", w.title, w.mix), throughputCell(ours), throughputCell(theirs)}
	failed := failuresCell(ours) + " / " + failuresCell(theirs)
	ratio, byRound := ratioCells(ours, theirs)
	return append(row, ratio, byRound, failed)
}

// ratioCells shows the median ratio of the throughputs, and the ratio in each round.
func ratioCells(ours, theirs []throughputRun) (medianRatio, byRound string) {
	ratios := ratiosByRound(ours, theirs)
	if len(ratios) == 0 {
		return "", ""
	}
	var ratioTexts []string
	for _, ratio := range ratios {
		ratioTexts = append(ratioTexts, formatRatio(ratio))
	}
	return "**" + formatRatio(median(ratios)) + "**", strings.Join(ratioTexts, ", ")
}

// ratiosByRound returns no ratios if either system has no runs.
func ratiosByRound(ours, theirs []throughputRun) []float64 {
	var ratios []float64
	for round := range min(len(ours), len(theirs)) {
		ratios = append(ratios, ours[round].OpsPerSecond/theirs[round].OpsPerSecond)
	}
	return ratios
}

// largeTable has a row for each workload and system. A ratio compares a system with its rival.
func largeTable(runs []throughputRun) string {
	t := newTable("Workload", "System", "Ops/s", "Ratio to etcd", "In each round", "CPU per operation (µs), servers + client", "Compactions", "Memory (MiB)", "Failed")
	for _, w := range measuredWorkloads(runs) {
		for _, system := range measuredSystems(runs) {
			rounds := throughputRuns(runs, system, w)
			var ratio, byRound string
			if !isEtcd(system) {
				ratio, byRound = ratioCells(rounds, throughputRuns(runs, rivals[system], w))
			}
			var total footprint
			for _, r := range rounds {
				total.Compactions += r.Compactions
				total.ResidentMiB = max(total.ResidentMiB, r.ResidentMiB)
			}
			compactions, memory := total.cells(system)
			t.row(fmt.Sprintf("%s (%s)", w.title, w.mix), systemTitles[system], throughputCell(rounds), ratio, byRound, cpuCell(rounds), compactions, memory, failuresCell(rounds))
		}
	}
	return t.String()
}

func (f footprint) cells(system string) (compactions, memory string) {
	memory = formatCount(float64(f.ResidentMiB))
	if isEtcd(system) {
		return notMeasured, memory
	}
	return formatCount(float64(f.Compactions)), memory
}

// tailTable expects a run of Rondo, followed by one of etcd.
func tailTable(p *part[tailRun]) string {
	t := newTable("System", "Achieved (ops/s)", "p50 (ms)", "p99 (ms)", "p99.9 (ms)", "Maximum (ms)", "Compactions", "Memory (MiB)", "Failed")
	for _, r := range p.Runs {
		row := []string{systemTitles[r.System], formatCount(r.OpsPerSecond)}
		for _, millis := range r.latencies() {
			row = append(row, fmt.Sprintf("%.1f", millis))
		}
		compactions, memory := r.cells(r.System)
		t.row(append(row, compactions, memory, formatCount(float64(r.Failed)))...)
	}

	ours := p.Runs[0]
	theirs := p.Runs[1]
	row := []string{"Rondo / etcd", ""}
	for i, millis := range ours.latencies() {
		// Lower is better, so round up.
		row = append(row, fmt.Sprintf("**%.2f**", math.Ceil(100*millis/theirs.latencies()[i])/100))
	}
	t.row(append(row, "", "", "")...)
	return fmt.Sprintf("Each system was offered %s operations per second for %s.\n\n%s", formatCount(float64(ours.Rate)), p.Setting.Duration, t)
}

func (r tailRun) latencies() []float64 {
	return []float64{r.P50Millis, r.P99Millis, r.P999Millis, r.MaxMillis}
}

func containerTable(runs []containerRun) string {
	t := newTable("Memory limit (MiB)", "Peak resident memory of each node (MiB)", "Compactions", "Keys backed up", "Failed")
	for _, r := range runs {
		t.row(formatCount(containerMiB), formatList(r.PeakMiB), formatCount(float64(r.Compactions)), formatCount(float64(r.BackupKeys)), formatCount(float64(r.Failed)))
	}
	return t.String()
}

func throughputCell(runs []throughputRun) string {
	if len(runs) == 0 {
		return notMeasured
	}
	return formatCount(medianThroughput(runs))
}

// failuresCell shows the total of all rounds, because a median could hide failures.
func failuresCell(runs []throughputRun) string {
	if len(runs) == 0 {
		return notMeasured
	}
	total := 0
	for _, r := range runs {
		total += r.Failed
	}
	return formatCount(float64(total))
}

func cpuTable(runs []throughputRun) string {
	systems := measuredSystems(runs)
	headings := []string{"CPU per operation (µs), servers + client"}
	for _, system := range systems {
		headings = append(headings, systemTitles[system])
	}
	t := newTable(headings...)
	for _, w := range measuredWorkloads(runs) {
		row := []string{w.title}
		for _, system := range systems {
			row = append(row, cpuCell(throughputRuns(runs, system, w)))
		}
		t.row(row...)
	}
	return t.String()
}

func cpuCell(runs []throughputRun) string {
	if len(runs) == 0 {
		return notMeasured
	}
	servers := medianOf(runs, func(r throughputRun) float64 { return r.ServerMicros })
	client := medianOf(runs, func(r throughputRun) float64 { return r.ClientMicros })
	return formatCount(servers) + " + " + formatCount(client)
}

// measuredRates returns the offered rates in ascending order.
func measuredRates(runs []latencyRun) []int {
	var rates []int
	for _, r := range runs {
		rates = append(rates, r.Rate)
	}
	slices.Sort(rates)
	return slices.Compact(rates)
}

// summarizeLatency returns the medians over the rounds, and the total of the failed operations.
func summarizeLatency(runs []latencyRun, system string, rate int) latencyRun {
	runs = filter(runs, func(r latencyRun) bool { return r.System == system && r.Rate == rate })
	summary := latencyRun{
		Rate:         rate,
		OpsPerSecond: medianOf(runs, func(r latencyRun) float64 { return r.OpsPerSecond }),
		P50Millis:    medianOf(runs, func(r latencyRun) float64 { return r.P50Millis }),
		P99Millis:    medianOf(runs, func(r latencyRun) float64 { return r.P99Millis }),
	}
	for _, r := range runs {
		summary.Failed += r.Failed
	}
	return summary
}

func (r latencyRun) overloaded() bool { return r.OpsPerSecond < minAchievedShare*float64(r.Rate) }

func latencyTable(runs []latencyRun) string {
	systems := measuredSystems(runs)
	headings := []string{"Offered rate (ops/s)"}
	for _, system := range systems {
		headings = append(headings, systemTitles[system]+": p50 / p99 (ms)")
	}
	t := newTable(append(headings, "Failed")...)
	for _, rate := range measuredRates(runs) {
		row := []string{formatCount(float64(rate))}
		var failed []string
		for _, system := range systems {
			summary := summarizeLatency(runs, system, rate)
			cell := fmt.Sprintf("%.1f / %.1f", summary.P50Millis, summary.P99Millis)
			if summary.overloaded() {
				cell = fmt.Sprintf("Overloaded: achieved %s ops/s", formatCount(summary.OpsPerSecond))
			}
			row = append(row, cell)
			failed = append(failed, formatCount(float64(summary.Failed)))
		}
		t.row(append(row, strings.Join(failed, " / "))...)
	}
	return t.String()
}

// killedNodes says in words what cluster.busiestNode returns.
var killedNodes = map[string]string{
	systemRondo:        "coordinator",
	systemHTTP:         "coordinator",
	systemLinearizable: "coordinator",
	systemEtcd:         "leader",
	systemGateway:      "leader",
}

func killRuns(runs []killRun, system string) []killRun {
	return filter(runs, func(r killRun) bool { return r.System == system })
}

func killTable(runs []killRun) string {
	t := newTable("System", "Killed node", "Before (ops/s)", "Last 2 s (ops/s)", "Time below half, in each round (s)", "Failed, in each round")
	for _, system := range measuredSystems(runs) {
		rounds := killRuns(runs, system)
		var slow, failed []string
		for _, r := range rounds {
			slow = append(slow, fmt.Sprintf("%g", r.secondsBelowHalf()))
			failed = append(failed, strconv.Itoa(r.Failed))
		}
		t.row(
			systemTitles[system],
			"The "+killedNodes[system],
			formatCount(medianOf(rounds, killRun.rateBefore)),
			formatCount(medianOf(rounds, killRun.rateAtEnd)),
			strings.Join(slow, ", "),
			strings.Join(failed, ", "),
		)
	}
	return t.String()
}

func formatList(numbers []int) string {
	var texts []string
	for _, number := range numbers {
		texts = append(texts, strconv.Itoa(number))
	}
	return strings.Join(texts, ", ")
}

// formatRatio rounds down, so that rounding never favors Rondo.
func formatRatio(ratio float64) string {
	const floatingPointError = 1e-9
	return fmt.Sprintf("%.2f", math.Floor(ratio*100+floatingPointError)/100)
}

// formatCount rounds a number that is not negative, and separates its thousands with commas.
func formatCount(value float64) string {
	text := fmt.Sprintf("%.0f", value)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
