// Ycsb compares Rondo with etcd under the core workloads of the Yahoo! Cloud Serving Benchmark
// (Cooper et al., 2010), each through its official Go client. "make bench-ycsb" builds and runs it,
// and docs/benchmarks.md describes the method. It needs Linux.
//
// It is a module of its own, so that go-ycsb, gRPC and the plotting library stay out of Rondo's
// go.mod. The module in the folder etcd only pins the etcd server with its own dependencies.
//
// Invariants: only one cluster runs at a time, a failed operation never counts as throughput, and
// the tables and charts depend on nothing but the saved results.
//
//   - main.go: flags
//   - benchmark.go: the rounds and what each measures
//   - workload.go, driver.go: go-ycsb's generator, and the closed and open loops that drive it
//   - cluster.go, rondo.go, etcd.go: the systems and their bindings
//   - usage.go: CPU time and profiles
//   - results.go, tables.go, charts.go: the saved results and how they are shown
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const usageText = `Compare three nodes of Rondo with three nodes of etcd under YCSB, and print the results.

Usage, from the root of the repository:
  make bench-ycsb [BENCHFLAGS='flags']    builds everything, and runs bin/ycsb -save
  bin/ycsb [flags]

Examples:
  # Measure everything, and update the documentation. Takes about 11 minutes.
  bin/ycsb -save

  # Repeat one part, and keep the saved results of the others.
  bin/ycsb -save -parts kill

  # Take a quick look at two workloads, with CPU profiles.
  bin/ycsb -parts throughput -systems rondo -workloads a,c -rounds 1 -records 10000 -profiles /tmp/profiles

  # See what pipelining in Rondo's client gains.
  bin/ycsb -parts throughput -systems rondo -rounds 1 -pipelining=false

  # Draw the tables and charts again from the saved results.
  bin/ycsb -render

Flags:
`

// The parts of the benchmark.
const (
	partThroughput = "throughput"
	partLatency    = "latency"
	partKill       = "kill"
)

// options holds the flags.
type options struct {
	parts     []string
	systems   []string
	workloads []string
	rates     []int // operations per second
	rounds    int
	records   int
	threads   int
	duration  time.Duration
	// pipelining is the opposite of client.Config.DisablePipelining.
	pipelining bool

	rondoBinary string
	etcdBinary  string
	profileDir  string // "" = no profiles
	docsDir     string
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

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err = run(ctx, opts)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "ycsb:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, opts options) error {
	if opts.renderOnly {
		return publish(opts.docsDir, results{})
	}
	if opts.save {
		// Find out now, not after ten minutes, if the results cannot be saved.
		if err := checkPublishable(opts.docsDir); err != nil {
			return err
		}
	}

	measured, err := measure(ctx, opts)
	if ctx.Err() != nil {
		return errors.New("interrupted; no results were saved")
	}
	if err != nil {
		return err
	}
	for _, section := range measured.sections() {
		fmt.Printf("\n%s", section.markdown)
	}
	if !opts.save {
		return nil
	}
	return publish(opts.docsDir, measured)
}

func parseFlags(args []string) (options, error) {
	allParts := []string{partThroughput, partLatency, partKill}
	var opts options
	flags := flag.NewFlagSet("ycsb", flag.ExitOnError)
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), usageText)
		flags.PrintDefaults()
	}
	parts := flags.String("parts", strings.Join(allParts, ","), "what to measure")
	systems := flags.String("systems", strings.Join(allSystems, ","), "systems to measure; rondo and linearizable are Rondo with an ordinary and a linearizable bucket")
	workloads := flags.String("workloads", strings.Join(workloadNames(), ","), "workloads of the throughput part")
	rates := flags.String("rates", "500,1500,3000,6000", "rates of the latency part, in operations per second")
	flags.IntVar(&opts.rounds, "rounds", 3, "how often each system is measured, each time on a new cluster")
	flags.IntVar(&opts.records, "records", 50_000, "records of 1 KB to load")
	flags.IntVar(&opts.threads, "threads", 64, "client threads")
	flags.DurationVar(&opts.duration, "duration", 3*time.Second, "how long to measure each workload and each rate")
	flags.BoolVar(&opts.pipelining, "pipelining", true, "let Rondo's client pipeline its calls, as it does by default")
	flags.StringVar(&opts.rondoBinary, "rondo", "bin/rondo", "`path` of the Rondo binary")
	flags.StringVar(&opts.etcdBinary, "etcd", "bin/etcd", "`path` of the etcd binary")
	flags.StringVar(&opts.profileDir, "profiles", "", "write CPU profiles of the client and the nodes to this `directory`, for each workload of the throughput part")
	flags.StringVar(&opts.docsDir, "docs", "docs", "`directory` of benchmarks.md")
	flags.BoolVar(&opts.save, "save", false, "replace the saved results of the measured parts, and update the tables and charts")
	flags.BoolVar(&opts.renderOnly, "render", false, "measure nothing; update the tables and charts from the saved results")
	if err := flags.Parse(args); err != nil {
		return opts, err
	}

	switch {
	case flags.NArg() > 0:
		return opts, fmt.Errorf("unexpected argument %q; see -h", flags.Arg(0))
	case opts.rounds < 1 || opts.threads < 1:
		return opts, errors.New("-rounds and -threads must be at least 1")
	case opts.records < 100:
		return opts, errors.New("-records must be at least 100")
	case opts.duration < time.Second:
		return opts, errors.New("-duration must be at least 1s")
	case opts.save && opts.profileDir != "":
		return opts, errors.New("profiling slows the systems down, so -profiles cannot be combined with -save")
	case opts.save && !opts.pipelining:
		return opts, errors.New("the saved results are those of the default settings, so -pipelining=false needs -save=false")
	}

	var err error
	opts.parts, err = parseSelection("-parts", *parts, allParts)
	if err != nil {
		return opts, err
	}
	opts.systems, err = parseSelection("-systems", *systems, allSystems)
	if err != nil {
		return opts, err
	}
	opts.workloads, err = parseSelection("-workloads", *workloads, workloadNames())
	if err != nil {
		return opts, err
	}
	opts.rates, err = parseRates(*rates)
	if err != nil {
		return opts, err
	}
	return opts, checkCombination(flags, opts)
}

// checkCombination refuses flags that would have no effect.
func checkCombination(flags *flag.FlagSet, opts options) error {
	partOfFlag := map[string]string{"workloads": partThroughput, "profiles": partThroughput, "rates": partLatency}
	var errs []error
	flags.Visit(func(f *flag.Flag) {
		part, needsPart := partOfFlag[f.Name]
		switch {
		case opts.renderOnly && !slices.Contains([]string{"render", "docs", "save"}, f.Name):
			errs = append(errs, fmt.Errorf("-render measures nothing, so it cannot be combined with -%s", f.Name))
		case needsPart && !slices.Contains(opts.parts, part):
			errs = append(errs, fmt.Errorf("-%s needs %s among the -parts", f.Name, part))
		}
	})
	if slices.Equal(opts.systems, []string{systemEtcd}) && slices.Equal(opts.workloads, []string{workloadE.name}) {
		errs = append(errs, errors.New("go-ycsb's binding for etcd cannot run workload E; select another system or workload"))
	}
	return errors.Join(errs...)
}

// parseSelection returns the choices that a comma-separated list names, in the order of choices.
func parseSelection(flagName, list string, choices []string) ([]string, error) {
	named := strings.Split(strings.ToLower(list), ",")
	for _, name := range named {
		if !slices.Contains(choices, name) {
			return nil, fmt.Errorf("%s: unknown name %q; choose from %s", flagName, name, strings.Join(choices, ","))
		}
	}
	return filter(choices, func(choice string) bool { return slices.Contains(named, choice) }), nil
}

// parseRates returns the distinct rates of a comma-separated list, in ascending order.
func parseRates(list string) ([]int, error) {
	var rates []int
	for text := range strings.SplitSeq(list, ",") {
		rate, err := strconv.Atoi(text)
		if err != nil || rate < 1 {
			return nil, fmt.Errorf("-rates: %q is not a positive whole number", text)
		}
		rates = append(rates, rate)
	}
	slices.Sort(rates)
	return slices.Compact(rates), nil
}
