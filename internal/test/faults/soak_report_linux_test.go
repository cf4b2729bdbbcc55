//go:build system

package faults

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/trend"
)

// minTrendTime is the shortest run whose warm-up ends in its first third. Deleted linearizable keys,
// for example, accumulate for ten minutes.
const minTrendTime = 30 * time.Minute

// oldDescriptorAge is the age from which a descriptor counts as a possible leak. Idle connections and
// the tables of this small store are closed sooner.
const oldDescriptorAge = 5 * time.Minute

// resource is something that must level off, or stay within a bound.
type resource struct {
	name       string
	measure    func(o *observation) (float64, error)
	unit       float64 // in the unit of measure
	noise      float64 // the growth that is always allowed, in units
	percentile trend.Percentile

	// bound, unless zero, is a limit in units that the design guarantees. The resource may then follow the
	// load instead of levelling off.
	bound float64

	survivesRestarts bool
}

var resources = []resource{
	{name: "resident MiB", measure: metricValue("process_resident_memory_bytes"), unit: 1 << 20, noise: 2, percentile: trend.Median},
	{name: "live heap MiB without change logs", measure: heapWithoutChangeLogs, unit: 1 << 20, noise: 1, percentile: trend.Median},
	{name: "change logs MiB", measure: metricValue("rondo_watch_log_bytes"), unit: 1 << 20, percentile: trend.Median, bound: 32},
	// The connections that a burst of requests leaves behind end only gradually.
	{name: "goroutines without idle workers", measure: countGoroutines, unit: 1, noise: 5, percentile: trend.Floor},
	// The number of all descriptors swings with the clients' connection pools and with compactions.
	{name: "old file descriptors", measure: countOldDescriptors, unit: 1, noise: 5, percentile: trend.Median},
	{name: "disk MiB", measure: dataDirectorySize, unit: 1 << 20, noise: 1, percentile: trend.Median, survivesRestarts: true},
}

// observation is the state of a node at one time.
type observation struct {
	node           *proc.Process
	metrics        inspect.Metrics
	goroutines     string // the profile, as text
	oldDescriptors int
}

func metricValue(name string) func(*observation) (float64, error) {
	return func(o *observation) (float64, error) {
		value, found := o.metrics[name]
		if !found {
			return 0, fmt.Errorf("there is no metric %s", name)
		}
		return value, nil
	}
}

// heapWithoutChangeLogs returns the live heap without the change logs for watchers. Those hold the writes
// and repairs of the last ten minutes, so their size varies by megabytes with the faults in that time.
func heapWithoutChangeLogs(o *observation) (float64, error) {
	heap, err := metricValue("go_gc_heap_live_bytes")(o)
	if err != nil {
		return 0, err
	}
	logs, err := metricValue("rondo_watch_log_bytes")(o)
	return heap - logs, err
}

// idleWorker matches the innermost frame of a goroutine that waits for work in a pool. A burst leaves hundreds
// of them for minutes, and the limits on concurrency bound their number.
var idleWorker = regexp.MustCompile(`quorum\.\(\*taskGroup\)\.worker\+|peer\.\(\*workerPool\)\.workerLoop\+`)

// goroutineStack matches a stack in the goroutine profile: how many goroutines have it, and its innermost
// frame outside the runtime.
var goroutineStack = regexp.MustCompile(`(?m)^(\d+) @.*\n(?:# labels:.*\n)?(.*)`)

// countGoroutines returns the number of goroutines, except idle workers.
func countGoroutines(o *observation) (float64, error) {
	total := 0
	for _, stack := range goroutineStack.FindAllStringSubmatch(o.goroutines, -1) {
		count, err := strconv.Atoi(stack[1])
		if err != nil {
			return 0, err
		}
		if !idleWorker.MatchString(stack[2]) {
			total += count
		}
	}
	if total == 0 {
		return 0, fmt.Errorf("no stack in the profile %.200q", o.goroutines)
	}
	return float64(total), nil
}

func countOldDescriptors(o *observation) (float64, error) { return float64(o.oldDescriptors), nil }

// sampler holds the samples of all nodes. It is safe for concurrent use.
type sampler struct {
	mu     sync.Mutex
	csv    io.Writer
	series map[*proc.Process][][]trend.Point // by node, then by index in resources
	length time.Duration                     // the time of the latest sample
}

// startSampling samples all nodes until stop is called. It takes about the same number of samples
// in any long run.
func (s *soak) startSampling() (stop func()) {
	file, err := os.Create(filepath.Join(s.output, "samples.csv"))
	s.must(err)
	s.t.Cleanup(func() { s.check(file.Close()) })
	header := "seconds,node"
	for _, r := range resources {
		header += "," + r.name
	}
	_, err = fmt.Fprintln(file, header)
	s.must(err)

	s.samples = &sampler{csv: file, series: map[*proc.Process][][]trend.Point{}}
	for _, p := range s.nodes {
		s.samples.series[p] = make([][]trend.Point, len(resources))
	}
	interval := max(2*time.Second, *soakDuration/600)
	return background(s.t.Context(), func(ctx context.Context) {
		var group sync.WaitGroup
		for _, p := range s.nodes {
			group.Go(func() {
				var descriptors trend.Lifetimes
				for wait(ctx, interval) {
					s.check(s.sample(ctx, p, &descriptors))
				}
			})
		}
		group.Wait()
	})
}

// sample takes a sample of a node, if it responds.
func (s *soak) sample(ctx context.Context, p *proc.Process, descriptors *trend.Lifetimes) error {
	metrics, err := s.adminAPI(p).Metrics(ctx)
	if err != nil {
		return nil // it is stopped or paused; trend.Measure notices if too many samples are missing
	}
	goroutines, err := s.fetchProfile(ctx, p, "goroutine?debug=1")
	if err != nil {
		return nil // likewise
	}
	open, err := openDescriptors(p.PID())
	if err != nil && slices.Contains(s.steady, p) {
		return fmt.Errorf("list the file descriptors of %s: %w", p.Name, err)
	}
	if err != nil {
		return nil // it has just been killed
	}

	at := time.Since(s.began)
	o := observation{
		node:           p,
		metrics:        metrics,
		goroutines:     string(goroutines),
		oldDescriptors: descriptors.Observe(at, open, oldDescriptorAge),
	}
	var values []float64
	for _, r := range resources {
		value, err := r.measure(&o)
		if err != nil {
			return fmt.Errorf("measure the %s of %s: %w", r.name, p.Name, err)
		}
		values = append(values, value/r.unit)
	}
	return s.samples.add(p, at, values)
}

// openDescriptors returns the number and the target of each file descriptor of a process, such as
// "17 socket:[4711]".
func openDescriptors(pid int) ([]string, error) {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var open []string
	for _, entry := range entries {
		target, err := os.Readlink(filepath.Join(dir, entry.Name()))
		if errors.Is(err, fs.ErrNotExist) {
			continue // closed since the directory was read
		}
		if err != nil {
			return nil, err
		}
		open = append(open, entry.Name()+" "+target)
	}
	return open, nil
}

// dataDirectorySize returns the bytes in all files of a node, which may be deleted meanwhile.
func dataDirectorySize(o *observation) (size float64, err error) {
	err = filepath.Walk(o.node.Data, func(_ string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil && !info.IsDir() {
			size += float64(info.Size())
		}
		return err
	})
	return size, err
}

func (m *sampler) add(p *proc.Process, at time.Duration, values []float64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.length = max(m.length, at)
	line := fmt.Sprintf("%.0f,%s", at.Seconds(), p.Name)
	for i, value := range values {
		m.series[p][i] = append(m.series[p][i], trend.Point{At: at, Value: value})
		line += fmt.Sprintf(",%.4g", value)
	}
	_, err := fmt.Fprintln(m.csv, line)
	return err
}

// latest describes the latest sample of a node.
func (m *sampler) latest(p *proc.Process) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var parts []string
	for i, points := range m.series[p] {
		if len(points) > 0 {
			parts = append(parts, fmt.Sprintf("%.0f %s", points[len(points)-1].Value, resources[i].name))
		}
	}
	return fmt.Sprintf("%s after %v: %s", p.Name, m.length.Round(time.Second), strings.Join(parts, ", "))
}

// saveProfiles saves profiles of the steady nodes. "go tool pprof -base" shows what has grown between
// two of them.
func (s *soak) saveProfiles(moment string) {
	for _, p := range s.steady {
		for _, profile := range []string{"heap", "goroutine"} {
			s.eventually("the profiles are saved", func(ctx context.Context) error {
				body, err := s.fetchProfile(ctx, p, profile)
				if err != nil {
					return err
				}
				return os.WriteFile(filepath.Join(s.output, p.Name+"-"+profile+"-"+moment+".pprof"), body, 0o644)
			})
		}
	}
}

// fetchProfile returns a profile of a node. name may end with a query.
func (s *soak) fetchProfile(ctx context.Context, p *proc.Process, name string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, soakTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.URL()+"/debug/pprof/"+name, nil)
	if err != nil {
		return nil, err
	}
	config := s.clientConfig(nil, p)
	request.SetBasicAuth(config.User, config.Password)
	return fetch(s.table.http, request)
}

// counts says how often things have happened, by name. It is safe for concurrent use.
type counts struct {
	mu     sync.Mutex
	byName map[string]int
}

func (c *counts) add(name string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byName == nil {
		c.byName = map[string]int{}
	}
	c.byName[name] += n
}

func (c *counts) snapshot() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.byName)
}

// requiredMetrics count work that only the nodes can see.
var requiredMetrics = map[string]string{
	"steady nodes: pipelined requests":   "rondo_http_pipelined_requests_total",
	"steady nodes: hints delivered":      "rondo_hints_delivered_total",
	"steady nodes: tombstones collected": "rondo_tombstones_collected_total",
	"steady nodes: compactions":          "rondo_leveldb_compactions_total",
}

// countNodeMetrics adds requiredMetrics to the counts, and checks the metrics that indicate bugs.
func (s *soak) countNodeMetrics() {
	for _, p := range s.steady {
		var metrics inspect.Metrics
		s.eventually(p.Name+" reports its metrics", func(ctx context.Context) (err error) {
			metrics, err = s.adminAPI(p).Metrics(ctx)
			return err
		})
		for name, metric := range requiredMetrics {
			s.counts.add(name, int(metrics.Sum(metric)))
		}
		for _, metric := range []string{"rondo_http_panics_total", "rondo_ring_safety_violations_total", "rondo_store_corrupt_objects_total"} {
			n, found := metrics[metric]
			switch {
			case !found:
				s.failf("%s does not report %s", p.Name, metric)
			case n > 0:
				s.failf("%s has %s = %v", p.Name, metric, n)
			}
		}
	}
}

// checkCoverage fails the test if it has left something out, or has checked too little.
func (s *soak) checkCoverage() {
	required := []string{
		"backups verified", "scheduled backups verified", "keys restored and compared", "users added, used and removed",
		"watch events", "keys compared with a watcher", "keys compared with the index",
		"faults during a ring change", "served: " + lwwBucket, "served: " + tableBucket,
	}
	required = slices.AppendSeq(required, maps.Keys(requiredMetrics))
	for _, workload := range slices.Concat(soakWorkloads, verify.TxnWorkloads()) {
		required = append(required, "served: "+string(workload))
	}
	for _, fault := range soakFaults {
		required = append(required, "fault: "+fault.name)
	}
	for _, change := range []ringChange{join, leave, replace} {
		required = append(required, "ring change: "+string(change))
	}

	counts := s.counts.snapshot()
	for _, name := range required {
		if counts[name] == 0 {
			s.failf("this never happened: %s", name)
		}
	}
	if served, all := counts["operations served"], counts["operations checked"]; served*10 < all*8 {
		s.failf("%d of %d operations were served, want at least 80 %%", served, all)
	}
	if refused, verified := counts["backups refused as unavailable"], counts["backups verified"]; refused > verified {
		s.failf("%d backups were refused and %d verified, want at least half to succeed", refused, verified)
	}
	if verified, all := counts["scheduled backups verified"], counts["scheduled backups ended"]; verified*2 < all {
		s.failf("%d of %d scheduled backups were verified, want at least half", verified, all)
	}
	if undecided, all := counts["rounds without a verdict"], counts["rounds"]; undecided*10 > all {
		s.failf("%d of %d rounds had no verdict, want at most 10 %%", undecided, all)
	}
}

// exemption returns why a resource of a node need not level off, or "" if it must.
func (s *soak) exemption(p *proc.Process, r resource) string {
	switch {
	case *soakDuration < minTrendTime:
		return "short run"
	case slices.Contains(s.steady, p):
		return ""
	case !slices.Contains(s.restarted, p):
		return "wiped"
	case !r.survivesRestarts:
		return "restarted"
	}
	return ""
}

// checkTrends fails the test if a resource has not levelled off, and writes a table of all of them.
func (s *soak) checkTrends(table io.Writer) {
	fmt.Fprintln(table, "resource\tnode\tmiddle third\tlast third\tlimit\tresult")
	for i, r := range resources {
		for _, p := range s.nodes {
			growth, err := trend.Measure(s.samples.series[p][i], s.samples.length, r.percentile, r.noise)
			result := "level"
			if r.bound > 0 {
				result = "bounded"
				growth.Limit = r.bound
			}
			switch exemption := s.exemption(p, r); {
			case exemption != "":
				result = "not judged: " + exemption
			case err != nil:
				result = "UNKNOWN"
				s.failf("%s of %s: %v", r.name, p.Name, err)
			case !growth.IsLevel():
				result = "GROWS"
				s.failf("%s of %s: the %dth percentile has grown from %.1f to %.1f, want at most %.1f", r.name, p.Name, r.percentile, growth.Middle, growth.Last, growth.Limit)
			}
			if err != nil {
				fmt.Fprintf(table, "%s\t%s\t-\t-\t-\t%s\n", r.name, p.Name, result)
				continue
			}
			fmt.Fprintf(table, "%s\t%s\t%.1f\t%.1f\t%.1f\t%s\n", r.name, p.Name, growth.Middle, growth.Last, growth.Limit, result)
		}
	}
}

// report judges the run as a whole, and writes its summary and chart. Sampling must have ended.
func (s *soak) report() {
	var summary strings.Builder
	table := tabwriter.NewWriter(&summary, 0, 0, 2, ' ', 0)
	s.checkCoverage()
	s.checkTrends(table)
	fmt.Fprintf(table, "\nduration\t%v\n", s.samples.length.Round(time.Second))
	s.counts.add("failures", 0)
	counts := s.counts.snapshot()
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(table, "%s\t%d\n", name, counts[name])
	}
	s.check(table.Flush())

	s.check(os.WriteFile(filepath.Join(s.output, "summary.txt"), []byte(summary.String()), 0o644))
	s.check(os.WriteFile(filepath.Join(s.output, "samples.svg"), s.chart(), 0o644))
	s.t.Logf("the results are in %s:\n%s", s.output, summary.String())
}

// chart draws one panel for each resource of the steady nodes, as SVG.
func (s *soak) chart() []byte {
	const (
		left   = 50
		width  = 720
		height = 80  // of a panel
		pitch  = 125 // from one panel to the next
	)
	colors := []string{"#0072b2", "#d55e00"}
	svg := fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">`+"\n", left+width+30, pitch*len(resources))
	svg = append(svg, `<rect width="100%" height="100%" fill="white"/>`+"\n"...)
	text := func(x, y int, anchor, color, content string) {
		svg = fmt.Appendf(svg, `<text x="%d" y="%d" text-anchor="%s" fill="%s">%s</text>`+"\n", x, y, anchor, color, content)
	}

	for i, r := range resources {
		top := i*pitch + 25
		highest := 1.0
		for _, p := range s.steady {
			for _, point := range s.samples.series[p][i] {
				highest = max(highest, point.Value)
			}
		}
		text(left, top-7, "start", "black", r.name)
		text(left-5, top+9, "end", "black", fmt.Sprintf("%.0f", highest))
		text(left-5, top+height, "end", "black", "0")
		for third := range 3 {
			svg = fmt.Appendf(svg, `<rect x="%d" y="%d" width="%d" height="%d" fill="none" stroke="#bbb"/>`+"\n", left+third*width/3, top, width/3, height)
			text(left+(third+1)*width/3, top+height+14, "middle", "black", fmt.Sprintf("%.0f min", s.samples.length.Minutes()*float64(third+1)/3))
		}
		for j, p := range s.steady {
			text(left+width/2+30*j, top-7, "end", colors[j], p.Name)
			svg = fmt.Appendf(svg, `<polyline fill="none" stroke="%s" points="`, colors[j])
			for _, point := range s.samples.series[p][i] {
				x := left + width*float64(point.At)/float64(s.samples.length)
				y := float64(top) + height*(1-point.Value/highest)
				svg = fmt.Appendf(svg, "%.0f,%.0f ", x, y)
			}
			svg = append(svg, `"/>`+"\n"...)
		}
	}
	return append(svg, "</svg>\n"...)
}
