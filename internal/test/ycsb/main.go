// Ycsb compares Rondo with etcd under the core workloads of the Yahoo! Cloud Serving Benchmark
// (Cooper et al., 2010), each through its official Go client. "make bench-ycsb" builds and runs it,
// and docs/benchmarks/method.md describes the method. It needs Linux.
//
// It is a module of its own, so that go-ycsb, gRPC and the plotting library stay out of Rondo's
// go.mod. The module in the folder etcd only pins the etcd server with its own dependencies.
//
// Invariants: only one cluster runs at a time, a failed operation never counts as throughput, and
// the tables and charts depend on nothing but the saved results.
//
//   - main.go: flags
//   - benchmark.go: the rounds with the small data set, and what each measures
//   - many_keys.go: range reads, batches and transactions
//   - distance.go: latency with a delay between the nodes
//   - large.go, sustained.go, batches.go, container.go, page_cache.go: the large data set
//   - recovery.go, recovery_report.go: ring changes and catching up, under load
//   - scale_out.go, scale_out_report.go: clusters of several sizes
//   - uploads.go, heavy_writer.go, heavy_writer_report.go: heavy writers beside a light client
//   - beyond_memory.go: a node with more data than memory, and its copy
//   - workload.go, driver.go: go-ycsb's generator, and the closed and open loops that drive it
//   - cluster.go, rondo.go, etcd.go, gateway.go: the systems and their bindings
//   - usage.go: CPU time, memory and profiles
//   - results.go, summary.go, tables.go, charts.go: the saved results and how they are shown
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

	"github.com/rondodb/rondo/cmd/rondo/lab/wan"
)

const usageText = `Compare three nodes of Rondo with three nodes of etcd under YCSB, and print the results.

Usage, from the root of the repository:
  make bench-ycsb [BENCHFLAGS='flags']    builds everything, and runs bin/ycsb -save
  bin/ycsb [flags]

Examples:
  # Measure the default parts, and update the documentation after each. Takes about 50 minutes.
  bin/ycsb -save

  # Repeat one part, and keep the saved results of the others.
  bin/ycsb -save -parts tail

  # Take a quick look at two workloads, with CPU profiles.
  bin/ycsb -parts throughput -systems rondo -workloads a,c -rounds 1 -records 10000 -profiles /tmp/profiles

  # See what pipelining in Rondo's client gains.
  bin/ycsb -parts throughput -systems rondo,http -rounds 1

  # Compare two builds of Rondo, which take turns.
  for build in old new old new; do bin/ycsb -parts throughput -systems rondo -rounds 1 -rondo /tmp/$build; done

  # Draw the tables and charts again from the saved results.
  bin/ycsb -render

Parts with -records, on new clusters in each round:
  throughput     each of -workloads
  latency        workload A at each of -rates
  kill           workload A while a node is killed
  many-keys      workload E, batched reads, a bulk load and transactions, with 16 threads

Parts with -large-records, which are loaded once:
  large          workloads A and C and uniform reads, with the Go clients and over plain HTTP
  tail           p99 and p99.9 of workload A at half of etcd's throughput
  sustained      workload A at full speed for -sustained-duration
  small-cache    uniform reads with a cache of 128 MiB
  container      peak memory in containers of 1 GiB, during a backup; needs Docker

A part with a delay between the nodes:
  distance       latency of reads, writes and transactions at round trips of 2 and 20 ms

Parts that measure only Rondo:
  scale-out      workloads A and C on 3, 6 and 12 nodes with the same CPU limit; needs Docker
  recovery       the time of each of -events under each of -loads, with -large-records
  heavy-writer   small requests beside each of -uploads, on each of -nodes
  beyond-memory  small requests while one node is loaded with -gigabytes, and copied to a second

Flags:
`

// The parts of the benchmark.
const (
	partThroughput = "throughput"
	partLatency    = "latency"
	partKill       = "kill"
	partManyKeys   = "many-keys"
	partDistance   = "distance"
	partLarge      = "large"
	partTail       = "tail"
	partSustained  = "sustained"
	partSmallCache = "small-cache"
	partContainer  = "container"
	partScaleOut   = "scale-out"
	partRecovery   = "recovery"

	partHeavyWriter  = "heavy-writer"
	partBeyondMemory = "beyond-memory"
)

// The parts by their data set, in the order in which they run.
var (
	smallParts = []string{partThroughput, partLatency, partKill}
	largeParts = []string{partLarge, partTail, partSustained, partSmallCache, partContainer}
	allParts   = slices.Concat(smallParts, []string{partManyKeys, partDistance, partScaleOut, partRecovery, partHeavyWriter, partBeyondMemory}, largeParts)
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

	scaleDuration time.Duration

	distanceDuration time.Duration
	link             *wan.Link // between the nodes; nil = none. The distance part sets it, not a flag.

	largeRecords  int
	largeRounds   int
	writeDuration time.Duration
	tailDuration  time.Duration
	pin           bool

	sustainedDuration time.Duration

	events       []string
	loads        []string
	awayDuration time.Duration

	nodes          []int
	uploads        []string
	uploadDuration time.Duration
	sharedBucket   bool
	otherBinary    string // "" = no comparison
	gigabytes      int

	rondoBinary string
	etcdBinary  string
	profileDir  string // "" = no profiles
	docsDir     string
	save        bool
	renderOnly  bool
}

// selects reports whether any of the parts is to be measured.
func (o options) selects(parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return slices.Contains(o.parts, part) })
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

	if opts.selects(partContainer, partScaleOut) {
		if err := checkDocker(); err != nil {
			return fmt.Errorf("the parts %s and %s need Docker; start it, or select other -parts: %w", partContainer, partScaleOut, err)
		}
	}

	err := measure(ctx, opts)
	if ctx.Err() != nil {
		return errors.New("interrupted; select the unfinished parts with -parts to continue")
	}
	return err
}

// measure prints and saves results as soon as they are complete, so that a later failure loses none.
func measure(ctx context.Context, opts options) error {
	setting, err := describeSetting(opts)
	if err != nil {
		return err
	}
	failedSmall := false
	report := func(measured results) error {
		failedSmall = failedSmall || measured.hasFailedSmallRequests()
		for _, section := range measured.sections() {
			fmt.Printf("\n%s\n", section.markdown)
		}
		if !opts.save {
			return nil
		}
		return publish(opts.docsDir, measured)
	}

	if opts.selects(smallParts...) {
		measured, err := measureSmall(ctx, opts, setting)
		if err != nil {
			return err
		}
		if err := report(measured); err != nil {
			return err
		}
	}
	if opts.selects(partManyKeys) {
		measured, err := measureManyKeys(ctx, opts, setting)
		if err != nil {
			return fmt.Errorf("part %s: %w", partManyKeys, err)
		}
		if err := report(measured); err != nil {
			return err
		}
	}
	if opts.selects(partDistance) {
		if err := measureDistance(ctx, opts, setting, report); err != nil {
			return fmt.Errorf("part %s: %w", partDistance, err)
		}
	}
	if opts.selects(partScaleOut) {
		measured, err := measureScaleOut(ctx, opts, setting)
		if err != nil {
			return fmt.Errorf("part %s: %w", partScaleOut, err)
		}
		if err := report(measured); err != nil {
			return err
		}
	}
	if opts.selects(partRecovery) {
		measured, err := measureRecovery(ctx, opts, setting)
		if err != nil {
			return fmt.Errorf("part %s: %w", partRecovery, err)
		}
		if err := report(measured); err != nil {
			return err
		}
	}
	if opts.selects(partHeavyWriter) {
		if err := measureHeavyWriter(ctx, opts, setting, report); err != nil {
			return fmt.Errorf("part %s: %w", partHeavyWriter, err)
		}
	}
	if opts.selects(partBeyondMemory) {
		if err := measureBeyondMemory(ctx, opts, setting, report); err != nil {
			return fmt.Errorf("part %s: %w", partBeyondMemory, err)
		}
	}
	if opts.selects(largeParts...) {
		if err := measureLarge(ctx, opts, setting, report); err != nil {
			return err
		}
	}
	if failedSmall {
		return errors.New("requests of the light client have failed")
	}
	return nil
}

func parseFlags(args []string) (options, error) {
	var opts options
	flags := flag.NewFlagSet("ycsb", flag.ExitOnError)
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), usageText)
		flags.PrintDefaults()
	}
	parts := flags.String("parts", partThroughput+","+partManyKeys+","+strings.Join(largeParts, ","), "what to measure")
	systems := flags.String("systems", "rondo,linearizable,etcd", "systems of the parts throughput, latency and kill; linearizable is Rondo with a linearizable bucket, http is Rondo without pipelining, and gateway is etcd's JSON gateway")
	workloads := flags.String("workloads", "load,a,c", "workloads of the throughput part: load, a to d, f, and uniform, which is C with uniform keys")
	rates := flags.String("rates", "500,1500,3000,6000", "rates of the latency part, in operations per second")
	events := flags.String("events", strings.Join(allEvents, ","), "events of the recovery part; the removal undoes the join, so they need each other")
	loads := flags.String("loads", strings.Join(allLoads, ","), "client loads of the recovery part; half is half of the highest rate")
	nodes := flags.String("nodes", "1,3,5", "cluster sizes of the heavy-writer part")
	uploads := flags.String("uploads", strings.Join(allUploads, ","), "values of the heavy-writer part; 1kb is sent in batches, and zeros has 16 MiB")
	flags.DurationVar(&opts.uploadDuration, "upload-duration", 2*time.Minute, "how long to measure each of -uploads on each of -nodes")
	flags.BoolVar(&opts.sharedBucket, "shared-bucket", false, "let the light client use the bucket of the heavy writers")
	flags.StringVar(&opts.otherBinary, "other-rondo", "", "`path` of an earlier Rondo binary to compare with, in the heavy-writer part")
	flags.IntVar(&opts.gigabytes, "gigabytes", 25, "GB of values in the beyond-memory part")
	flags.DurationVar(&opts.awayDuration, "away-duration", time.Minute, "how long a node is down before it catches up, in the recovery part")
	flags.IntVar(&opts.rounds, "rounds", 2, "how often each system is measured with -records or in the scale-out part, each time on a new cluster")
	flags.IntVar(&opts.records, "records", 50_000, "records of 1 KB in the small data set")
	flags.IntVar(&opts.threads, "threads", 64, "client threads; in the scale-out part, for each node; many-keys and distance have their own")
	flags.DurationVar(&opts.duration, "duration", minChartDuration, "how long to measure each workload and each rate")
	flags.DurationVar(&opts.scaleDuration, "scale-duration", 10*time.Second, "how long to measure each workload in the scale-out part")
	flags.DurationVar(&opts.distanceDuration, "distance-duration", 7*time.Second, "how long to measure each operation in the distance part")
	flags.IntVar(&opts.largeRecords, "large-records", 600_000, "records of 1 KB in the large data set")
	flags.IntVar(&opts.largeRounds, "large-rounds", minChartRounds, "how often each system is measured with the large data set")
	flags.DurationVar(&opts.writeDuration, "write-duration", 20*time.Second, "how long to measure the throughput of workload A with the large data set")
	flags.DurationVar(&opts.tailDuration, "tail-duration", 5*time.Minute, "how long to measure each system in the tail part")
	flags.DurationVar(&opts.sustainedDuration, "sustained-duration", 5*time.Minute, "how long to measure each system in the sustained part")
	flags.BoolVar(&opts.pin, "pin", false, "lock the large data set in the page cache, for machines that evict unused pages; needs root")
	flags.StringVar(&opts.rondoBinary, "rondo", "bin/rondo", "`path` of the Rondo binary")
	flags.StringVar(&opts.etcdBinary, "etcd", "bin/etcd", "`path` of the etcd binary")
	flags.StringVar(&opts.profileDir, "profiles", "", "write CPU profiles of the client and the nodes to this `directory`, for each throughput measurement of a single part")
	flags.StringVar(&opts.docsDir, "docs", "docs", "`directory` of benchmarks.md")
	flags.BoolVar(&opts.save, "save", false, "replace the saved results of the measured parts, and update the tables and charts")
	flags.BoolVar(&opts.renderOnly, "render", false, "measure nothing; update the tables and charts from the saved results")
	if err := flags.Parse(args); err != nil {
		return opts, err
	}

	switch {
	case flags.NArg() > 0:
		return opts, fmt.Errorf("unexpected argument %q; see -h", flags.Arg(0))
	case min(opts.rounds, opts.largeRounds, opts.threads, opts.gigabytes) < 1:
		return opts, errors.New("-rounds, -large-rounds, -threads and -gigabytes must be at least 1")
	case min(opts.records, opts.largeRecords) < 100:
		return opts, errors.New("-records and -large-records must be at least 100")
	case min(opts.duration, opts.writeDuration, opts.tailDuration, opts.awayDuration) < time.Second:
		return opts, errors.New("-duration, -write-duration, -tail-duration and -away-duration must be at least 1s")
	case min(opts.scaleDuration, opts.distanceDuration, opts.sustainedDuration) < time.Second:
		return opts, errors.New("-scale-duration, -distance-duration and -sustained-duration must be at least 1s")
	case opts.uploadDuration < pointSeconds*time.Second:
		return opts, fmt.Errorf("-upload-duration must be at least %ds", pointSeconds)
	case opts.save && opts.profileDir != "":
		return opts, errors.New("profiling slows the systems down, so -profiles cannot be combined with -save")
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
	opts.events, err = parseSelection("-events", *events, allEvents)
	if err != nil {
		return opts, err
	}
	opts.loads, err = parseSelection("-loads", *loads, allLoads)
	if err != nil {
		return opts, err
	}
	opts.uploads, err = parseSelection("-uploads", *uploads, allUploads)
	if err != nil {
		return opts, err
	}
	opts.nodes, err = parseNumbers("-nodes", *nodes)
	if err != nil {
		return opts, err
	}
	opts.rates, err = parseNumbers("-rates", *rates)
	if err != nil {
		return opts, err
	}
	return opts, checkCombination(flags, opts)
}

// checkCombination refuses flags that would have no effect.
func checkCombination(flags *flag.FlagSet, opts options) error {
	partsOfFlag := map[string][]string{
		"systems":        smallParts,
		"rounds":         slices.Concat(smallParts, []string{partManyKeys, partScaleOut}),
		"scale-duration": {partScaleOut},
		"records":        slices.Concat(smallParts, []string{partManyKeys}),
		"workloads":      {partThroughput},
		"rates":          {partLatency},
		"profiles":       {partThroughput, partManyKeys, partLarge, partSustained, partSmallCache, partContainer, partScaleOut},
		"large-records":  slices.Concat(largeParts, []string{partRecovery}),
		"large-rounds":   {partLarge, partSmallCache},
		"write-duration": {partLarge, partTail, partContainer},
		"tail-duration":  {partTail},
		"pin":            {partLarge, partTail, partSustained, partSmallCache, partRecovery},
		"events":         {partRecovery},
		"loads":          {partRecovery},
		"away-duration":  {partRecovery},

		"nodes":           {partHeavyWriter},
		"uploads":         {partHeavyWriter},
		"upload-duration": {partHeavyWriter},
		"shared-bucket":   {partHeavyWriter},
		"other-rondo":     {partHeavyWriter},
		"gigabytes":       {partBeyondMemory},

		"distance-duration":  {partDistance},
		"sustained-duration": {partSustained},
	}
	var errs []error
	flags.Visit(func(f *flag.Flag) {
		parts, needsPart := partsOfFlag[f.Name]
		switch {
		case opts.renderOnly && !slices.Contains([]string{"render", "docs", "save"}, f.Name):
			errs = append(errs, fmt.Errorf("-render measures nothing, so it cannot be combined with -%s", f.Name))
		case needsPart && !opts.selects(parts...):
			errs = append(errs, fmt.Errorf("-%s needs %s among the -parts", f.Name, strings.Join(parts, " or ")))
		}
	})
	isTooShort := opts.largeRounds < minChartRounds || min(opts.duration, opts.writeDuration) < minChartDuration
	if opts.save && opts.selects(partLarge) && isTooShort {
		errs = append(errs, fmt.Errorf("the README's chart needs at least %d rounds of %v; raise -large-rounds, -duration and -write-duration, or use -save=false", minChartRounds, minChartDuration))
	}
	if opts.profileDir != "" && len(opts.parts) > 1 {
		errs = append(errs, errors.New("parts would overwrite each other's profiles, so -profiles needs a single one in -parts"))
	}
	if slices.Contains(opts.events, eventJoin) != slices.Contains(opts.events, eventRemoval) {
		errs = append(errs, errors.New("the removal undoes the join; select both -events, or neither"))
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

// parseNumbers returns the distinct numbers of a comma-separated list, in ascending order.
func parseNumbers(flagName, list string) ([]int, error) {
	var numbers []int
	for text := range strings.SplitSeq(list, ",") {
		number, err := strconv.Atoi(text)
		if err != nil || number < 1 {
			return nil, fmt.Errorf("%s: %q is not a positive whole number", flagName, text)
		}
		numbers = append(numbers, number)
	}
	slices.Sort(numbers)
	return slices.Compact(numbers), nil
}
