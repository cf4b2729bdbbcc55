// Ycsb compares Rondo with etcd under the Yahoo! Cloud Serving Benchmark (Cooper et al., 2010), and
// with requests on many keys. "make bench-ycsb" builds and runs it, and docs/benchmarks/method.md
// describes the method. It needs Linux.
//
// It is a module of its own, so that go-ycsb, gRPC and the plotting library stay out of Rondo's
// go.mod. The module in the folder etcd only pins the etcd server with its own dependencies.
//
// Invariants: only one cluster runs at a time, a failed request never counts as throughput, and the
// tables and the chart depend on nothing but the saved results.
//
//   - main.go: flags, and the loop over the parts
//   - parts.go, distance.go: what each part measures
//   - pair.go: a cluster of each system, and the turns that they take
//   - data_set.go, workload.go, requests.go: the records, and the requests for them
//   - driver.go: the closed and open loops that send requests
//   - cluster.go, rondo.go, etcd.go, gateway.go: the systems and their bindings
//   - container.go, page_cache.go, usage.go: memory limits, the page cache, CPU time and profiles
//   - metric.go, results.go, tables.go, chart.go: the figures, and how they are saved and shown
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

const usageText = `Compare three nodes of Rondo with three nodes of etcd, and print the results.

Usage, from the root of the repository:
  make bench-ycsb [BENCHFLAGS='flags']    builds everything, and runs bin/ycsb -save
  bin/ycsb [flags]

Examples:
  bin/ycsb -save -parts tail                       repeat one part, and keep the other results
  bin/ycsb -scale 0.05 -rounds 1                   try all parts quickly
  bin/ycsb -parts many-keys -profiles /tmp/prof    write CPU profiles of Rondo
  bin/ycsb -render                                 draw the tables and the chart again

Parts:
`

// clientHeapBytes stands for the heap of an application. Without it, the client would collect
// garbage hundreds of times a second, and less often in parts that happen to hold more keys.
const clientHeapBytes = 64 << 20

// options holds the flags.
type options struct {
	parts  []part
	rounds int
	slice  time.Duration
	scale  float64
	pin    bool

	rondoBinary string
	etcdBinary  string
	profileDir  string // "" = no profiles
	rootDir     string
	save        bool
	renderOnly  bool
}

func main() {
	log.SetFlags(log.Ltime)
	opts, err := parseFlags(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "ycsb:", err)
		os.Exit(2)
	}

	heap := make([]byte, clientHeapBytes)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err = run(ctx, opts)
	stop()
	runtime.KeepAlive(heap)
	if err != nil {
		fmt.Fprintln(os.Stderr, "ycsb:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, opts options) error {
	if opts.renderOnly {
		return publish(opts.rootDir, nil)
	}
	// Find out now, not after ten minutes, if something is missing.
	s, err := describeSetting(opts)
	if err != nil {
		return err
	}
	if opts.save {
		if err := checkPublishable(opts.rootDir); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(opts.parts, func(p part) bool { return p.name == partMemory }) {
		if err := checkDocker(); err != nil {
			return fmt.Errorf("the part %s needs Docker; start it, or select other -parts: %w", partMemory, err)
		}
	}

	return runParts(ctx, &benchmark{options: opts}, func(name string, rows []row) error {
		fmt.Printf("\n%s\n", renderTable(rows))
		if !opts.save {
			return nil
		}
		return publish(opts.rootDir, results{name: {Setting: s, Rows: rows}})
	})
}

// runParts reports each part as soon as it ends, and goes on after one that fails.
func runParts(ctx context.Context, b *benchmark, report func(name string, rows []row) error) error {
	var (
		errs       []error
		unfinished []string
	)
	for _, p := range b.parts {
		if ctx.Err() != nil {
			unfinished = append(unfinished, p.name)
			continue
		}
		log.Printf("part %s", p.name)
		start := time.Now()
		rows, err := p.measure(b, ctx)
		if err == nil {
			err = report(p.name, rows)
		}
		if err != nil {
			// The next part must not inherit clusters in an unknown state.
			err = fmt.Errorf("part %s: %w", p.name, errors.Join(err, b.closePair()))
			log.Print(err)
			errs = append(errs, err)
			unfinished = append(unfinished, p.name)
		}
		log.Printf("part %s has taken %v", p.name, time.Since(start).Round(time.Second))
	}
	errs = append(errs, b.closePair())
	if len(unfinished) > 0 {
		errs = append(errs, fmt.Errorf("to measure the rest, run again with -parts %s", strings.Join(unfinished, ",")))
	}
	return errors.Join(errs...)
}

func parseFlags(args []string) (options, error) {
	var opts options
	flags := flag.NewFlagSet("ycsb", flag.ExitOnError)
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), usageText)
		for _, p := range allParts {
			fmt.Fprintf(flags.Output(), "  %-12s  %s\n", p.name, p.summary)
		}
		fmt.Fprint(flags.Output(), "\nFlags:\n")
		flags.PrintDefaults()
	}
	parts := flags.String("parts", strings.Join(partNames(), ","), "what to measure")
	flags.IntVar(&opts.rounds, "rounds", 5, "how many turns each system gets in each comparison")
	flags.DurationVar(&opts.slice, "slice", time.Second, "how long a turn is measured; some parts use a multiple")
	flags.Float64Var(&opts.scale, "scale", 1, "multiply all numbers of records and all durations by this `factor`, for a trial")
	flags.BoolVar(&opts.pin, "pin", false, "lock the data files in the page cache, for machines that evict unused pages; needs root")
	flags.StringVar(&opts.rondoBinary, "rondo", "bin/rondo", "`path` of the Rondo binary")
	flags.StringVar(&opts.etcdBinary, "etcd", "bin/etcd", "`path` of the etcd binary")
	flags.StringVar(&opts.profileDir, "profiles", "", "write CPU profiles of Rondo's client and nodes to this `directory`, for the first round of each comparison")
	flags.StringVar(&opts.rootDir, "root", ".", "`directory` with the README.md and the docs that -save and -render update")
	flags.BoolVar(&opts.save, "save", false, "replace the saved results of each part when it ends, and update the tables and the chart")
	flags.BoolVar(&opts.renderOnly, "render", false, "measure nothing; update the tables and the chart from the saved results")
	if err := flags.Parse(args); err != nil {
		return opts, err
	}

	switch {
	case flags.NArg() > 0:
		return opts, fmt.Errorf("unexpected argument %q; see -h", flags.Arg(0))
	case opts.rounds < 1:
		return opts, errors.New("-rounds must be at least 1")
	case opts.slice < minSlice:
		return opts, fmt.Errorf("-slice must be at least %v", minSlice)
	case !(opts.scale > 0 && opts.scale <= 1):
		return opts, errors.New("-scale must be above 0 and at most 1")
	case opts.save && opts.profileDir != "":
		return opts, errors.New("profiling slows Rondo down, so -profiles cannot be combined with -save")
	case opts.save && opts.scale != 1 && opts.rootDir == ".":
		return opts, errors.New("the results of a trial with -scale must not be published; use -save=false, or set -root to a copy")
	}

	named := strings.Split(*parts, ",")
	for _, name := range named {
		if !slices.Contains(partNames(), name) {
			return opts, fmt.Errorf("-parts: unknown name %q; choose from %s", name, strings.Join(partNames(), ","))
		}
	}
	opts.parts = filter(allParts, func(p part) bool { return slices.Contains(named, p.name) })
	return opts, nil
}
