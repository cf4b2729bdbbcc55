package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/lab/load"
)

const benchHelp = `Generate load, and measure throughput, latency and errors.

By default the load is a closed loop: each connection sends its next request
when it receives a response. With --rate it is an open loop: requests are
scheduled at a fixed rate, and latency is measured from the scheduled time. A
stall therefore counts against every request that it delays (no coordinated
omission). On Linux, --pid also measures the CPU time that those processes use
per operation.

By default, the keys are "key000000000000" and up, in the bucket "bench". Ctrl-C
ends the run, prints the results so far, and exits with 1.`

const benchExamples = `  rondo bench --load --keys 100000 --mix 50 --duration 30s
  rondo bench --mix 90 --rate 5000 --dist zipf --r 1 --w quorum --dw 0
  rondo bench --node http://127.0.0.1:7070,http://127.0.0.1:7080 --pid 4711,4712 -o json`

func newBenchCommand(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "bench",
		Short:   "Measure throughput and latency",
		Long:    benchHelp,
		Example: benchExamples,
		Args:    cobra.NoArgs,
	}
	var config load.Config
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.IntVar(&config.Connections, "connections", 64, "use `N` connections, spread evenly over the nodes")
	flags.Float64Var(&config.Rate, "rate", 0, "open loop: send `N` operations per second in total (default: closed loop)")
	flags.IntVar(&config.ReadPercent, "mix", 50, "`PERCENT` of operations that are reads; the rest are writes")
	flags.DurationVar(&config.Duration, "duration", 10*time.Second, "how long to measure")
	flags.DurationVar(&config.Warmup, "warmup", time.Second, "how long to run before measuring")
	flags.BoolVar(&config.Load, "load", false, "write every key once before the run")
	flags.IntVar(&config.Keys, "keys", 100_000, "use `N` distinct keys")
	flags.StringVar(&config.Distribution, "dist", load.Uniform, "key `DISTRIBUTION`: uniform, zipf (a few hot keys) or latest (writes add keys, reads prefer recent ones)")
	flags.IntVar(&config.ValueSize, "size", 1024, "size of each value in `BYTES`")
	flags.StringVar(&config.Content, "content", load.JSON, "`TYPE` of the values: json or bytes")
	consistency := shell.AddConsistencyFlags(flags, shell.Reads|shell.Writes)
	flags.StringVar(&config.Bucket, "bucket", "bench", "`BUCKET` to use")
	flags.StringVar(&config.Prefix, "prefix", "key", "`PREFIX` of the keys")
	flags.IntSliceVar(&config.PIDs, "pid", nil, "`PID`s of the nodes, to measure their CPU time")
	flags.Uint64Var(&config.Seed, "seed", 1, "random `SEED`")
	s.AddOutputFlag(flags, "table", "json")

	cmd.RunE = s.WithClient(func(cmd *cobra.Command, _ []string, c *client.Client) error {
		if err := shell.RequirePositive(flags, "connections", "duration", "keys", "size"); err != nil {
			return err
		}

		query := benchQuery(consistency, s.Timeout)
		config.Query = query.Encode()
		config.Nodes = s.NodeList()
		config.Warmup = cmp.Or(config.Warmup, -1) // in load.Config, 0 selects the default
		if s.Timeout > 0 {
			config.Timeout = s.Timeout + 2*time.Second // leave the node time to report its own timeout
		}
		var err error
		config.Client, err = s.ClientConfig()
		if err != nil {
			return err
		}
		if err := config.Validate(); err != nil {
			return shell.UsageError(err)
		}

		if err := checkBenchCanRun(cmd.Context(), c, config, query); err != nil {
			return err
		}
		return runBench(cmd.Context(), s, config)
	})
	return cmd
}

// benchQuery returns the query parameters that every request of the benchmark carries.
func benchQuery(consistency *client.Options, timeout time.Duration) url.Values {
	query := url.Values{}
	for name, level := range map[string]string{"r": consistency.R, "w": consistency.W, "dw": consistency.DW} {
		if level != "" {
			query.Set(name, level)
		}
	}
	if consistency.Sloppy != nil {
		query.Set("sloppy", strconv.FormatBool(*consistency.Sloppy))
	}
	if timeout > 0 {
		query.Set("timeout", timeout.String())
	}
	return query
}

// checkBenchCanRun sends one read, and returns its error if every request of the benchmark would
// fail in the same way. The node's message is more useful than the error count of a whole run.
func checkBenchCanRun(ctx context.Context, c *client.Client, config load.Config, query url.Values) error {
	path := "/v1/kv/" + url.PathEscape(config.Bucket) + "/" + config.Prefix + "0"
	err := c.Do(ctx, client.Request{Path: path, Query: query}, nil)
	var problem *client.Error
	if ctx.Err() != nil || !errors.As(err, &problem) {
		return nil
	}

	isMisconfigured := problem.Code == api.CodeInvalidArgument || problem.Code == client.CodeUnreachable
	isDenied := problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden
	if isMisconfigured || isDenied {
		return err
	}
	return nil
}

// runBench runs the benchmark with a progress line, and prints the result.
func runBench(ctx context.Context, s *shell.Session, config load.Config) error {
	var progress atomic.Pointer[load.Progress]
	progress.Store(&load.Progress{Phase: "starting"})
	config.Progress = func(p load.Progress) { progress.Store(&p) }

	ctx, stop := shell.CancelOnInterrupt(ctx, 0)
	defer stop()
	stopProgress := s.StartProgress(func() string { return benchProgress(*progress.Load()) })
	result, runErr := load.Run(ctx, config)
	stopProgress()

	succeeded := result.All.Count
	failed := result.All.Failed()
	switch {
	case runErr == nil && result.Interrupted && succeeded+failed == 0:
		return fmt.Errorf("bench: %w before anything was measured", shell.ErrInterrupted)
	case runErr != nil && result.Loaded == 0 && len(result.LoadFailed) > 0:
		return shell.ErrorWithExitCode(shell.ExitUnavailable, fmt.Errorf("bench: %w", runErr), "rondo status")
	case runErr != nil && succeeded == 0:
		return fmt.Errorf("bench: %w", runErr)
	}

	if err := s.PrintResult(result, benchText(result)); err != nil {
		return err
	}
	if succeeded == 0 && failed > 0 {
		return shell.ErrorWithExitCode(shell.ExitUnavailable, errors.New("bench: no operation succeeded"), "rondo status")
	}
	if runErr == nil && result.Interrupted {
		return fmt.Errorf("bench: %w", shell.ErrInterrupted)
	}
	return runErr
}

// benchProgress returns the progress line of a running benchmark.
func benchProgress(p load.Progress) string {
	rate := 0.0
	if p.Elapsed > 0 {
		rate = float64(p.Done) / p.Elapsed.Seconds()
	}
	text := fmt.Sprintf("bench: %s, %s operations, %s/s", p.Phase, shell.FormatCount(p.Done), shell.FormatCount(int64(rate)))
	switch {
	case p.Total > 0:
		text += fmt.Sprintf(", %d %%", 100*p.Done/p.Total)
	case p.Duration > 0:
		text += ", " + shell.Duration(max(p.Duration-p.Elapsed, 0)) + " left"
	}
	if p.Errors > 0 {
		text += fmt.Sprintf(", %s errors", shell.FormatCount(p.Errors))
	}
	return text
}

// benchText formats the result of a run: its parameters, the latencies, and any caveats.
func benchText(result load.Result) string {
	config := result.Config
	mode := "closed loop"
	if config.Rate > 0 {
		mode = fmt.Sprintf("open loop, %s/s", shell.FormatCount(int64(config.Rate)))
	}
	text := fmt.Sprintf("%s, %s, %s over %s, %d %% reads, %s keys (%s), %s of %s, %s\n\n",
		shell.Duration(result.Elapsed), mode,
		shell.Plural(config.Connections, "connection"), shell.Plural(len(config.Nodes), "node"),
		config.ReadPercent, shell.FormatCount(config.Keys), config.Distribution,
		shell.Bytes(int64(config.ValueSize)), config.Content,
		cmp.Or(config.Query, "the bucket's consistency"))
	text += latencyTable(result)

	if result.Interrupted {
		text += "\nInterrupted: these are the results so far.\n"
	}
	if result.Reads.Misses > 0 {
		text += fmt.Sprintf("\n%s of the reads found no key; use --load to write all keys first.\n", shell.FormatCount(result.Reads.Misses))
	}
	if result.All.Failed() > 0 {
		text += "\nErrors: " + errorCountsText(result.All.Errors) + "\n"
	}
	if result.Loaded > 0 {
		text += fmt.Sprintf("\nLoaded %s keys first, in %s.", shell.FormatCount(result.Loaded), shell.Duration(result.LoadTime))
		if len(result.LoadFailed) > 0 {
			text += " Failed: " + errorCountsText(result.LoadFailed) + "."
		}
		text += "\n"
	}
	if config.Rate > 0 {
		delay := result.Late
		text += fmt.Sprintf("\nDelay behind schedule: p50 %s, p99 %s, max %s.\n", shell.Duration(delay.P50), shell.Duration(delay.P99), shell.Duration(delay.Max))
		if result.Unsent > 0 {
			text += fmt.Sprintf("%s scheduled operations were never sent: the nodes cannot sustain this rate, so the real latencies are higher than those above.\n", shell.FormatCount(result.Unsent))
		}
	}

	text += "\nCPU per operation: "
	if len(config.PIDs) > 0 {
		text += shell.Duration(result.Target.PerOp) + " in the nodes, "
	}
	return text + shell.Duration(result.Generator.PerOp) + " in this program\n"
}

// latencyTable returns the throughput and latency percentiles of reads, writes and both together.
func latencyTable(result load.Result) string {
	table := shell.NewTable("OPERATIONS", "COUNT", "PER SECOND", "ERRORS", "MEAN", "P50", "P90", "P99", "P99.9", "P99.99", "MAX")
	addRow := func(name string, stats load.Operation) {
		latency := stats.Latency
		table.AddRow(name, shell.FormatCount(stats.Count), shell.FormatCount(int64(stats.Rate)), shell.FormatCount(stats.Failed()),
			latency.Mean, latency.P50, latency.P90, latency.P99, latency.P999, latency.P9999, latency.Max)
	}
	addRow("reads", result.Reads)
	addRow("writes", result.Writes)
	addRow("all", result.All)
	return table.String()
}

// errorCountsText formats the counts of error codes, the most frequent first.
func errorCountsText(counts map[string]uint64) string {
	codes := slices.Sorted(maps.Keys(counts))
	slices.SortStableFunc(codes, func(a, b string) int { return cmp.Compare(counts[b], counts[a]) })
	parts := make([]string, len(codes))
	for i, code := range codes {
		parts[i] = shell.FormatCount(counts[code]) + " " + code
	}
	return strings.Join(parts, ", ")
}
