package main

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

const (
	notMeasured = "Not measured yet.\n"
	pageWidth   = 100
)

// sections returns the generated Markdown of each page, by the name in its markers.
func (r results) sections() map[string]map[string]string {
	return map[string]map[string]string{
		readmeFile: {"summary": r.summary(readmeFile)},
		pageFile: {
			"summary":      r.summary(pageFile),
			"setting":      r.settings(),
			partSingleKeys: r.table(partSingleKeys),
			partManyKeys:   r.table(partManyKeys, partBulkLoad),
			partSizes:      r.table(partSizes, partSmallCache),
			partLarge:      r.table(partLarge) + r.residentMemory(),
			partMemory:     r.table(partMemory),
			partTail:       r.table(partTail),
			partDistance:   r.table(partDistance),
		},
	}
}

// table has the rows of several parts.
func (r results) table(parts ...string) string {
	var rows []row
	for _, name := range parts {
		rows = append(rows, r[name].Rows...)
	}
	if len(rows) == 0 {
		return notMeasured
	}
	return renderTable(rows)
}

// renderTable needs at least one row, and the same unit in all. Failed requests are listed below it.
func renderTable(rows []row) string {
	unit := rows[0].Unit
	hasClients := slices.ContainsFunc(rows, func(r row) bool { return r.Client != goClient })
	var text strings.Builder
	line := func(workload, client, rondo, etcd, ratio, rondoCPU, etcdCPU string) {
		cells := []string{workload}
		if hasClients {
			cells = append(cells, client)
		}
		cells = append(cells, rondo, etcd, ratio)
		if unit == unitRate {
			cells = append(cells, rondoCPU, etcdCPU)
		}
		fmt.Fprintf(&text, "| %s |\n", strings.Join(cells, " | "))
	}
	line("Workload", "Client", "Rondo ("+unit+")", "etcd", "Ratio", "CPU (µs), Rondo", "CPU, etcd")
	line("---", "---", "---", "---", "---", "---", "---")

	var failures string
	for _, r := range rows {
		ratio := fmt.Sprintf("%.2f", floorRatio(r.Ratio))
		if r.Ratio < 1 {
			ratio = "**" + ratio + "**"
		}
		ratio += fmt.Sprintf(" (%.2f–%.2f)", slices.Min(r.Ratios), slices.Max(r.Ratios))
		line(r.Workload, string(r.Client), formatNumber(r.Rondo.Value), formatNumber(r.Etcd.Value), ratio, r.Rondo.cpu(), r.Etcd.cpu())
		if r.Rondo.Failed+r.Etcd.Failed > 0 {
			failures += fmt.Sprintf("\nFailed in *%s* (%s): %d requests to Rondo, %d to etcd.\n", r.Workload, r.Client, r.Rondo.Failed, r.Etcd.Failed)
		}
	}
	return text.String() + failures
}

func (f figure) cpu() string { return formatCount(f.ServerMicros) + "+" + formatCount(f.ClientMicros) }

// residentMemory tells what the nodes take without a limit.
func (r results) residentMemory() string {
	mixed, ok := r.find(partLarge, titleA, goClient)
	if !ok {
		return ""
	}
	return "\n" + wrap(fmt.Sprintf("Without a memory limit, the largest node took %s MiB in Rondo and %s MiB in etcd. That includes Rondo's cache, but not the page cache, which is etcd's.",
		formatCount(float64(mixed.Rondo.ResidentMiB)), formatCount(float64(mixed.Etcd.ResidentMiB))))
}

// settings describes the run. If the parts are from several, or some are missing, it says so.
func (r results) settings() string {
	var (
		distinct []setting
		parts    = map[setting][]string{}
		missing  []string
	)
	for _, name := range partNames() {
		result, ok := r[name]
		if !ok {
			missing = append(missing, name)
			continue
		}
		if parts[result.Setting] == nil {
			distinct = append(distinct, result.Setting)
		}
		parts[result.Setting] = append(parts[result.Setting], name)
	}
	if len(distinct) == 0 {
		return notMeasured
	}

	var sentences []string
	for _, s := range distinct {
		if len(distinct) > 1 {
			sentences = append(sentences, strings.Join(parts[s], ", ")+":")
		}
		sentences = append(sentences, fmt.Sprintf("Measured at commit %s on %s, on %d cores, with Go %s and etcd %s, in %d rounds with a slice of %s.", s.Commit, s.Date, s.Cores, s.Go, s.Etcd, s.Rounds, s.Slice))
		if s.Pinned {
			sentences = append(sentences, "The data files were pinned in the page cache, except under the memory limit.")
		}
		if s.Scale != 1 {
			sentences = append(sentences, fmt.Sprintf("**This was only a trial, at a scale of %g.**", s.Scale))
		}
	}
	if len(missing) > 0 {
		sentences = append(sentences, "Not measured yet: "+strings.Join(missing, ", ")+".")
	}
	return wrap(strings.Join(sentences, " "))
}

// headline is a workload of the summary and its chart.
type headline struct {
	title, part, workload string
}

var allHeadlines = []headline{
	{"Reads", partLarge, titleC},
	{"Reads and updates", partLarge, titleA},
	{"Linearizable reads and updates", partSingleKeys, titleA + linearizableSuffix},
	{"Reads and updates in 512 MiB", partMemory, titleA},
	{"Batched reads", partManyKeys, titleBatchedReads},
	{"Range reads", partManyKeys, titleE},
	{"Bulk load of 50,000 records", partBulkLoad, titleBulkLoad},
	{"Bulk load of 600,000 records", partLarge, titleBulkLoad},
	{"Transactions", partManyKeys, titleTransactions},
}

// headlines returns those that were measured.
func (r results) headlines() []headline {
	return filter(allHeadlines, func(h headline) bool {
		_, ok := r.find(h.part, h.workload, goClient)
		return ok
	})
}

// summary shows the chart on a page, and counts the wins and losses.
func (r results) summary(page string) string {
	if len(r.headlines()) == 0 {
		return notMeasured
	}
	var all []row
	for _, result := range r {
		all = append(all, result.Rows...)
	}
	lost := filter(all, func(r row) bool { return r.Ratio < 1 })
	text := fmt.Sprintf("Of all %d comparisons, Rondo wins %d and etcd %d.", len(all), len(all)-len(lost), len(lost))
	if reads, ok := r.find(partLarge, titleC, goClient); ok {
		text = fmt.Sprintf("Rondo serves %s reads a second, and etcd %s. %s", formatNumber(reads.Rondo.Value), formatNumber(reads.Etcd.Value), text)
	}
	chart := strings.TrimPrefix(chartFile, path.Dir(page)+"/")
	return fmt.Sprintf("![Bar chart of Rondo's throughput relative to etcd's](%s)\n\n%s", chart, wrap(text))
}

// wrap breaks a paragraph into lines.
func wrap(paragraph string) string {
	var text, line string
	for word := range strings.FieldsSeq(paragraph) {
		switch {
		case line == "":
			line = word
		case len(line)+1+len(word) > pageWidth:
			text += line + "\n"
			line = word
		default:
			line += " " + word
		}
	}
	return text + line + "\n"
}

// formatNumber keeps one decimal below 100.
func formatNumber(value float64) string {
	if value < 100 {
		return fmt.Sprintf("%.1f", value)
	}
	return formatCount(value)
}

// formatCount rounds a number that is not negative, and separates its thousands with commas.
func formatCount(value float64) string {
	text := fmt.Sprintf("%.0f", value)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
