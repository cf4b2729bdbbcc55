package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// The files that publish writes, relative to the documentation's directory.
const (
	pageFile    = "benchmarks.md"
	assetDir    = "benchmarks"
	resultsFile = assetDir + "/ycsb.json"
)

// results holds the parts that were measured. The others are nil.
type results struct {
	Throughput *part[throughputRun] `json:"throughput,omitempty"`
	Latency    *part[latencyRun]    `json:"latency,omitempty"`
	Kill       *part[killRun]       `json:"kill,omitempty"`

	ManyKeys *part[throughputRun] `json:"many_keys,omitempty"`

	Distance *part[distanceRun] `json:"distance,omitempty"`

	ScaleOut *part[scaleRun] `json:"scale_out,omitempty"`

	Large      *part[throughputRun] `json:"large,omitempty"`
	Tail       *part[tailRun]       `json:"tail,omitempty"`
	Sustained  *part[sustainedRun]  `json:"sustained,omitempty"`
	SmallCache *part[throughputRun] `json:"small_cache,omitempty"`
	Container  *part[containerRun]  `json:"container,omitempty"`

	Recovery *part[recoveryRun] `json:"recovery,omitempty"`

	HeavyWriter  *part[heavyRun] `json:"heavy_writer,omitempty"`
	BeyondMemory *part[fillRun]  `json:"beyond_memory,omitempty"`
}

// hasFailedSmallRequests ignores the build that is only there for comparison.
func (r results) hasFailedSmallRequests() bool {
	if r.BeyondMemory != nil && slices.ContainsFunc(r.BeyondMemory.Runs, func(run fillRun) bool { return run.FailedSmall > 0 }) {
		return true
	}
	return r.HeavyWriter != nil && slices.ContainsFunc(r.HeavyWriter.Runs, func(run heavyRun) bool { return run.Current.FailedSmall > 0 })
}

// part holds the runs of one invocation, in the order of their rounds. It is replaced as a whole,
// because only runs of the same round can be compared. The exception is in mergeHeavyRuns.
type part[Run any] struct {
	Setting setting `json:"setting"`
	Runs    []Run   `json:"runs"`
}

func (p *part[Run]) add(run Run) { p.Runs = append(p.Runs, run) }

// setting describes how a part was measured.
type setting struct {
	Date    string `json:"date"`
	Go      string `json:"go"`
	Rondo   string `json:"rondo,omitempty"` // its version and commit
	Etcd    string `json:"etcd,omitempty"`  // its version
	Cores   int    `json:"cores"`
	Rounds  int    `json:"rounds"`
	Records int    `json:"records"`
	Threads int    `json:"threads"`
	// Duration is how long each workload and each rate was measured.
	Duration string `json:"duration"`
	// WriteDuration replaces Duration for workload A, if it is set.
	WriteDuration string `json:"write_duration,omitempty"`
	Pinned        bool   `json:"pinned,omitempty"` // by -pin
}

type runID struct {
	System string `json:"system"`
	Round  int    `json:"round"` // from 1
}

func (id runID) system() string { return id.System }

// throughputRun is a workload in a closed loop. Only successful operations count in its rates.
type throughputRun struct {
	runID
	Workload     string  `json:"workload"`
	OpsPerSecond float64 `json:"ops_per_second"`
	ServerMicros float64 `json:"server_cpu_us_per_op"`
	ClientMicros float64 `json:"client_cpu_us_per_op"`
	Failed       int     `json:"failed"`
	footprint
}

// footprint is the background work during a run, and the memory at its end.
type footprint struct {
	Compactions int `json:"compactions,omitempty"`  // of all nodes together
	ResidentMiB int `json:"resident_mib,omitempty"` // of the largest node, without mapped files
}

// latencyRun is workload A at a fixed rate.
type latencyRun struct {
	runID
	Rate         int     `json:"rate"`           // offered, per second
	OpsPerSecond float64 `json:"ops_per_second"` // achieved
	P50Millis    float64 `json:"p50_ms"`
	P99Millis    float64 `json:"p99_ms"`
	Failed       int     `json:"failed"`
}

// tailRun is a latencyRun that is long enough for higher percentiles.
type tailRun struct {
	latencyRun
	P999Millis float64 `json:"p999_ms"`
	MaxMillis  float64 `json:"max_ms"`
	footprint
}

// containerRun is a series of workloads and a backup that all nodes have survived.
type containerRun struct {
	PeakMiB     []int `json:"peak_resident_mib"` // of each node
	Compactions int   `json:"compactions"`
	BackupKeys  int64 `json:"backup_keys"`
	Failed      int   `json:"failed"`
}

// killRun is workload A in a closed loop while a node is killed.
type killRun struct {
	runID
	OpsPerSecond []float64 `json:"ops_per_second"` // in each killInterval
	Failed       int       `json:"failed"`
}

// killIndex is the index of the first interval after the kill.
const killIndex = int(beforeKill / killInterval)

func (r killRun) rateBefore() float64 { return mean(r.OpsPerSecond[:killIndex]) }

// rateAtEnd returns the throughput of the last two seconds.
func (r killRun) rateAtEnd() float64 {
	const intervals = int(2 * time.Second / killInterval)
	return mean(r.OpsPerSecond[len(r.OpsPerSecond)-intervals:])
}

// secondsBelowHalf returns the total time after the kill with less than half the earlier throughput.
func (r killRun) secondsBelowHalf() float64 {
	half := r.rateBefore() / 2
	slow := filter(r.OpsPerSecond[killIndex:], func(rate float64) bool { return rate < half })
	return float64(len(slow)) * killInterval.Seconds()
}

// publish replaces the saved parts with those that were measured, and renders all of them.
func publish(docsDir string, measured results) error {
	saved, err := readResults(docsDir)
	if err != nil {
		return err
	}
	saved.Throughput = cmp.Or(measured.Throughput, saved.Throughput)
	saved.Latency = cmp.Or(measured.Latency, saved.Latency)
	saved.Kill = cmp.Or(measured.Kill, saved.Kill)
	saved.ManyKeys = cmp.Or(measured.ManyKeys, saved.ManyKeys)
	saved.Distance = cmp.Or(measured.Distance, saved.Distance)
	saved.ScaleOut = cmp.Or(measured.ScaleOut, saved.ScaleOut)
	saved.Large = cmp.Or(measured.Large, saved.Large)
	saved.Tail = cmp.Or(measured.Tail, saved.Tail)
	saved.Sustained = cmp.Or(measured.Sustained, saved.Sustained)
	saved.SmallCache = cmp.Or(measured.SmallCache, saved.SmallCache)
	saved.Container = cmp.Or(measured.Container, saved.Container)
	saved.Recovery = cmp.Or(measured.Recovery, saved.Recovery)
	saved.HeavyWriter = mergeHeavyRuns(measured.HeavyWriter, saved.HeavyWriter)
	saved.BeyondMemory = cmp.Or(measured.BeyondMemory, saved.BeyondMemory)
	if saved == (results{}) {
		return fmt.Errorf("%s has no results; measure them with -save", filepath.Join(docsDir, resultsFile))
	}
	if err := writeResults(docsDir, saved); err != nil {
		return err
	}

	pagePath := filepath.Join(docsDir, pageFile)
	content, err := os.ReadFile(pagePath)
	if err != nil {
		return err
	}
	page := string(content)
	for _, s := range append(saved.sections(), section{sectionSummary, saved.summaryTable()}) {
		page, err = replaceSection(page, s)
		if err != nil {
			return err
		}
	}
	if err := os.WriteFile(pagePath, []byte(page), 0o644); err != nil {
		return err
	}
	if err := writeCharts(filepath.Join(docsDir, assetDir), saved); err != nil {
		return err
	}
	log.Printf("updated %s and the files in %s", pagePath, filepath.Join(docsDir, assetDir))
	return nil
}

// checkPublishable fails if the saved results are unreadable, or the page lacks a marker.
func checkPublishable(docsDir string) error {
	if _, err := readResults(docsDir); err != nil {
		return err
	}
	page, err := os.ReadFile(filepath.Join(docsDir, pageFile))
	if err != nil {
		return fmt.Errorf("%w; run from the root of the repository, or set -docs", err)
	}
	for _, name := range allSections {
		if _, err := replaceSection(string(page), section{name: name}); err != nil {
			return err
		}
	}
	return nil
}

// readResults returns no parts if none have been saved.
func readResults(docsDir string) (results, error) {
	path := filepath.Join(docsDir, resultsFile)
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return results{}, nil
	}
	if err != nil {
		return results{}, err
	}
	var saved results
	if err := json.Unmarshal(content, &saved); err != nil {
		return results{}, fmt.Errorf("read %s: %w", path, err)
	}
	return saved, nil
}

var (
	innermostObject = regexp.MustCompile(`\{[^{}]*\}`)
	lineBreak       = regexp.MustCompile(`\n *`)
)

// writeResults writes JSON with one run per line.
func writeResults(docsDir string, r results) error {
	content, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	content = innermostObject.ReplaceAllFunc(content, func(object []byte) []byte {
		return lineBreak.ReplaceAll(object, []byte(" "))
	})
	if err := os.MkdirAll(filepath.Join(docsDir, assetDir), 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(docsDir, resultsFile), append(content, '\n'), 0o644)
}

// replaceSection replaces the text between a section's markers.
func replaceSection(page string, s section) (string, error) {
	begin := fmt.Sprintf("<!-- begin ycsb %s -->\n", s.name)
	end := fmt.Sprintf("<!-- end ycsb %s -->\n", s.name)
	head, rest, hasBegin := strings.Cut(page, begin)
	_, tail, hasEnd := strings.Cut(rest, end)
	if !hasBegin || !hasEnd {
		return "", fmt.Errorf("%s needs the lines %q and %q", pageFile, strings.TrimSpace(begin), strings.TrimSpace(end))
	}
	return head + begin + "\n" + s.markdown + "\n" + end + tail, nil
}

// filter returns a new slice with the elements for which keep is true.
func filter[T any](elements []T, keep func(T) bool) []T {
	var kept []T
	for _, element := range elements {
		if keep(element) {
			kept = append(kept, element)
		}
	}
	return kept
}

// medianOf returns the median of a value over runs, of which there must be at least one.
func medianOf[Run any](runs []Run, value func(Run) float64) float64 {
	values := make([]float64, len(runs))
	for i, run := range runs {
		values[i] = value(run)
	}
	return median(values)
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func mean(values []float64) float64 {
	var sum float64
	for _, value := range values {
		sum += value
	}
	return sum / float64(len(values))
}
