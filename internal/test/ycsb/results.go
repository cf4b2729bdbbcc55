package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"
)

// The files that publish writes, relative to the root of the repository.
const (
	readmeFile  = "README.md"
	pageFile    = "docs/benchmarks.md"
	resultsFile = "docs/benchmarks/ycsb.json"
	chartFile   = "docs/benchmarks/ratios.svg"
)

// results holds the parts that were measured, by name.
type results map[string]partResult

type partResult struct {
	Setting setting `json:"setting"`
	Rows    []row   `json:"rows"`
}

// setting describes how a part was measured.
type setting struct {
	Date   string  `json:"date"`
	Go     string  `json:"go"`
	Commit string  `json:"commit"` // of Rondo
	Etcd   string  `json:"etcd"`   // its version
	Cores  int     `json:"cores"`
	Rounds int     `json:"rounds"`
	Slice  string  `json:"slice"`
	Scale  float64 `json:"scale"`
	Pinned bool    `json:"pinned"`
}

// row compares the systems on one workload, with one kind of client.
type row struct {
	Workload string     `json:"workload"`
	Client   clientKind `json:"client"`
	Unit     string     `json:"unit"`
	// Ratio is how many times better Rondo is, so it is below 1 if etcd wins.
	Ratio  float64   `json:"ratio"`
	Ratios []float64 `json:"ratio_by_round"`
	Rondo  figure    `json:"rondo"`
	Etcd   figure    `json:"etcd"`
}

// figure is one system's side of a row. Only successful requests count in it, except in Failed.
type figure struct {
	Value        float64   `json:"value"`
	Rounds       []float64 `json:"by_round"`
	ServerMicros float64   `json:"server_cpu_us"` // per request
	ClientMicros float64   `json:"client_cpu_us"`
	Failed       int       `json:"failed"`
	ResidentMiB  int       `json:"resident_mib"` // the most of any node after a turn, without mapped files
}

// find returns false if a part has no such row.
func (r results) find(part, workload string, kind clientKind) (row, bool) {
	for _, candidate := range r[part].Rows {
		if candidate.Workload == workload && candidate.Client == kind {
			return candidate, true
		}
	}
	return row{}, false
}

// describeSetting fails if a binary cannot be run.
func describeSetting(opts options) (setting, error) {
	rondo, err := readVersion(opts.rondoBinary, "version", "rondo ")
	if err != nil {
		return setting{}, fmt.Errorf("%w; run \"make bench-ycsb\", or set -rondo", err)
	}
	_, commit, hasCommit := strings.Cut(rondo, "+")
	if opts.save && !hasCommit {
		return setting{}, fmt.Errorf("%s does not record its commit, which the page must name; build it in a Git clone with -buildvcs=true", opts.rondoBinary)
	}
	etcd, err := readVersion(opts.etcdBinary, "--version", "etcd Version: ")
	if err != nil {
		return setting{}, fmt.Errorf("%w; run \"make bench-ycsb\", or set -etcd", err)
	}
	return setting{
		Date:   time.Now().Format(time.DateOnly),
		Go:     strings.TrimPrefix(runtime.Version(), "go"),
		Commit: commit,
		Etcd:   etcd,
		Cores:  runtime.NumCPU(),
		Rounds: opts.rounds,
		Slice:  opts.slice.String(),
		Scale:  opts.scale,
		Pinned: opts.pin,
	}, nil
}

// readVersion returns the first line that a program prints, without a prefix.
func readVersion(program, argument, prefix string) (string, error) {
	output, err := exec.Command(program, argument).Output()
	firstLine, _, _ := strings.Cut(string(output), "\n")
	return strings.TrimPrefix(firstLine, prefix), err
}

// publish replaces the saved parts with those that were measured, and renders all of them.
func publish(root string, measured results) error {
	saved, err := readResults(root)
	if err != nil {
		return err
	}
	maps.Copy(saved, measured)
	if err := writeResults(root, saved); err != nil {
		return err
	}
	pages, err := renderPages(root, saved)
	if err != nil {
		return err
	}
	for name, content := range pages {
		if err := os.WriteFile(filepath.Join(root, name), []byte(content), 0o644); err != nil {
			return err
		}
	}
	if err := writeChart(filepath.Join(root, chartFile), saved); err != nil {
		return err
	}
	log.Printf("updated %s, %s and %s", resultsFile, pageFile, readmeFile)
	return nil
}

// checkPublishable fails if the saved results are unreadable, or a page lacks a marker.
func checkPublishable(root string) error {
	saved, err := readResults(root)
	if err != nil {
		return err
	}
	_, err = renderPages(root, saved)
	return err
}

// renderPages returns the content of each page, with new text between its markers.
func renderPages(root string, r results) (map[string]string, error) {
	pages := map[string]string{}
	for name, sections := range r.sections() {
		content, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return nil, fmt.Errorf("%w; run from the root of the repository, or set -root", err)
		}
		page := string(content)
		for section, markdown := range sections {
			begin := fmt.Sprintf("<!-- begin ycsb %s -->\n", section)
			end := fmt.Sprintf("<!-- end ycsb %s -->\n", section)
			head, rest, hasBegin := strings.Cut(page, begin)
			_, tail, hasEnd := strings.Cut(rest, end)
			if !hasBegin || !hasEnd {
				return nil, fmt.Errorf("%s needs the lines %q and %q", name, strings.TrimSpace(begin), strings.TrimSpace(end))
			}
			page = head + begin + "\n" + markdown + "\n" + end + tail
		}
		pages[name] = page
	}
	return pages, nil
}

// readResults returns no parts if none have been saved.
func readResults(root string) (results, error) {
	path := filepath.Join(root, resultsFile)
	saved := results{}
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return saved, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(content, &saved); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return saved, nil
}

var (
	// innermost matches an object without objects in it, and a list of numbers.
	innermost = regexp.MustCompile(`\{[^{}]*\}|\[[^{}\[\]]*\]`)
	lineBreak = regexp.MustCompile(`\n *`)
)

// writeResults writes JSON with one figure per line.
func writeResults(root string, r results) error {
	content, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	content = innermost.ReplaceAllFunc(content, func(value []byte) []byte {
		return lineBreak.ReplaceAll(value, []byte(" "))
	})
	return os.WriteFile(filepath.Join(root, resultsFile), append(content, '\n'), 0o644)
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
