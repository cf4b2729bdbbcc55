package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/textfile"
)

// maxOperations bounds the size of the history, approximately. If the default pace would produce
// more operations, the clients pause longer.
const maxOperations = 1_500_000

// verifyFlags holds the flags of "rondo verify".
type verifyFlags struct {
	config      verify.Config   // the flags that map directly to it
	consistency *client.Options // --r, --w, --dw, --consistency and --sloppy
	duration    time.Duration
	workloads   []string
	historyPath string // --history: where to save the history
	checkPath   string // --check: a saved history to check instead of generating load
}

const verifyHelp = `Read and write through all nodes, record every response, and check the history
against the cluster's guarantees.

Inject faults while it runs. The verdict depends on the correctness of the
responses, not on how many requests succeeded. All nodes must be back when the
load ends, because every key is then read from all its replicas.

If you give only one node, the command discovers the others. It writes new keys
to the bucket "verify" and does not delete them. Ctrl-C ends the load early and
proceeds to the check; a second Ctrl-C exits immediately. For a script, an
interrupted run is inconclusive.

Exit codes:

    0  no guarantee was violated
    1  a guarantee was violated, or an error prevented the test
    2  invalid command line
    4  inconclusive: the cluster is unavailable, or the history is insufficient

For the guarantees, the workloads and the report, see docs/verify.md.`

const verifyExamples = `  # a local cluster with fault injection
  rondo dev --chaos
  rondo verify

  # your own cluster
  rondo verify --node http://10.0.0.1:7070,http://10.0.0.2:7070 --duration 10m --history run.jsonl

  # kill or pause a node during the run; bring it back before the end
  docker kill -s KILL rondo-2
  kill -STOP 4711; sleep 5; kill -CONT 4711

  # check a saved history, or one from another tool
  rondo verify --check run.jsonl`

// New returns the command "rondo verify".
func New(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "verify",
		Short:   "Check a cluster's consistency guarantees under load and faults",
		Long:    verifyHelp,
		Example: verifyExamples,
		Args:    cobra.NoArgs,
	}
	var f verifyFlags
	config := &f.config
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.DurationVar(&f.duration, "duration", time.Minute, "duration of the load")
	flags.IntVar(&config.Clients, "clients", 12, "run `N` clients, each with one request at a time")
	flags.IntVar(&config.Keys, "keys", 20, "use `N` keys at a time in each workload")
	flags.DurationVar(&config.Pace, "pace", 0, "mean pause between two operations of a client (default: 10ms, or more for very long runs)")
	flags.StringSliceVar(&f.workloads, "workload", nil, "`WORKLOADS` to run: set, registers, deletes, blind, sessions, counters, ranges, linearizable, bank, append, mixed, expiring (default: all except expiring)")
	f.consistency = shell.AddConsistencyFlags(flags, shell.Reads|shell.Writes)
	flags.StringVar(&config.Bucket, "bucket", "verify", "`BUCKET` to use; it must keep siblings")
	flags.BoolVar(&config.Sticky, "sticky", false, "each client uses one node until it fails (default: a random node for each request)")
	flags.IntVar(&config.SloppyPercent, "sloppy-percent", 0, "`PERCENT` of operations that use a sloppy quorum, if --sloppy is not given")
	flags.DurationVar(&config.TTL, "ttl", 0, "also write values with about this TTL (the workload \"expiring\")")
	flags.DurationVar(&config.Skew, "skew", time.Second, "maximum clock skew between nodes, for checking TTLs")
	flags.BoolVar(&config.NoReadRepair, "quiet", false, "after the load, do not read until the replicas are in sync, so that hinted handoff and anti-entropy are tested without read repair")
	flags.DurationVar(&config.ConvergenceTimeout, "settle", time.Minute, "how long the replicas may take to converge after the load")
	flags.Uint64Var(&config.Seed, "seed", 1, "random `SEED`")
	flags.StringVar(&f.historyPath, "history", "", "save all operations to `FILE`, as JSON lines")
	flags.StringVar(&f.checkPath, "check", "", "check the saved history in `FILE` (- for standard input) instead of generating load")
	s.AddOutputFlag(flags, "table", "json")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := shell.RequirePositive(flags, "duration", "clients", "keys", "settle", "skew"); err != nil {
			return err
		}
		result, err := runAndSaveHistory(cmd.Context(), s, &f)
		if err != nil {
			return err
		}
		return PrintReport(s, result)
	}
	return cmd
}

// runAndSaveHistory runs or checks what the flags ask for, and saves the history with --history.
func runAndSaveHistory(ctx context.Context, s *shell.Session, f *verifyFlags) (*verify.Result, error) {
	run := func() (*verify.Result, error) {
		if f.checkPath != "" {
			return checkHistory(s, f.checkPath)
		}
		return runVerification(ctx, s, f)
	}
	if f.historyPath == "" {
		return run()
	}

	// Run inside the callback, so that an unwritable path fails before the load and not after it.
	var result *verify.Result
	err := shell.WriteFileAtomically(f.historyPath, func(w io.Writer) (err error) {
		result, err = run()
		if err != nil {
			return err
		}
		return check.Save(w, result.History)
	})
	if err != nil {
		return nil, err
	}
	s.Logf("verify: %s in %s", shell.Plural(len(result.History), "operation"), f.historyPath)
	return result, nil
}

// checkHistory checks a saved history. The path "-" means standard input.
func checkHistory(s *shell.Session, path string) (_ *verify.Result, err error) {
	var in io.Reader
	if path == "-" {
		in = s.StdinWithPrompt("the history")
	} else {
		file, err := os.Open(path)
		if err != nil {
			return nil, shell.UsageError(fmt.Errorf("--check: %w", err))
		}
		defer file.Close()
		in = file
	}
	ops, err := check.Load(textfile.NewReader(in))
	if err != nil {
		return nil, shell.UsageError(fmt.Errorf("--check %s: %w", path, err))
	}
	return verify.CheckHistory(ops), nil
}

// runVerification generates load against the cluster, and checks the resulting history.
func runVerification(ctx context.Context, s *shell.Session, f *verifyFlags) (*verify.Result, error) {
	config := f.baseConfig(s)
	if err := config.Validate(); err != nil {
		return nil, shell.UsageError(err)
	}

	nodes, origin, err := findNodes(ctx, s)
	if err != nil {
		return nil, err
	}
	config.Client, err = s.ClientConfig(nodes...)
	if err != nil {
		return nil, err
	}
	config.Nodes = config.Client.Nodes
	for _, node := range nodes {
		config.Names = append(config.Names, node.Name)
	}
	regions, err := findRegions(ctx, s, nodes)
	if err != nil {
		return nil, err
	}
	config.SetRegions(regions)

	view := NewProgressView(s.Stderr, f.duration)
	config.Progress = view.Show
	verifier, err := verify.New(config)
	if err != nil {
		return nil, shell.UsageError(err)
	}
	defer verifier.Close()
	s.Logf("verify: %s for %s with %s; %s", shell.AndList(config.Names), shell.Duration(f.duration), shell.Plural(config.Clients, "client"), origin)
	defer view.Clear()
	if err := setUpBuckets(ctx, s, verifier); err != nil {
		return nil, err
	}

	// Ctrl-C ends only the load. The final reads and the check still run.
	loadCtx, stop := shell.CancelOnInterrupt(ctx, f.duration)
	defer stop()
	if err := verifier.GenerateLoad(loadCtx); err != nil {
		return nil, err
	}
	wasInterrupted := errors.Is(loadCtx.Err(), context.Canceled)
	result, err := verifier.Finish(ctx)
	if err == nil && wasInterrupted && !s.IsInteractive() {
		result.Problems = append(result.Problems, "the load was interrupted before the end of --duration")
	}
	return result, err
}

// setUpBuckets prepares the verifier. Its time does not count toward --duration.
func setUpBuckets(ctx context.Context, s *shell.Session, verifier *verify.Verifier) error {
	ctx, stop := shell.CancelOnInterrupt(ctx, 0)
	defer stop()
	s.Logf("verify: setting up the buckets")
	err := verifier.Prepare(ctx)
	if ctx.Err() != nil {
		return shell.ErrInterrupted
	}
	return err
}

// baseConfig returns the part of the configuration that can be derived without contacting a node.
func (f *verifyFlags) baseConfig(s *shell.Session) verify.Config {
	config := f.config
	config.Options = *f.consistency
	config.Batches = true
	config.Timeout = s.Timeout
	config.Nodes = s.NodeList()
	for _, name := range f.workloads {
		config.Workloads = append(config.Workloads, verify.Workload(name))
	}
	if len(f.workloads) == 0 {
		config.TxnClients = (config.Clients + 2) / 4 // a quarter, rounded
	}
	if config.Pace == 0 {
		config.Pace = max(10*time.Millisecond, f.duration*time.Duration(config.Clients)/maxOperations)
	}
	return config
}

// SaveHistory writes a history to a file, atomically.
func SaveHistory(path string, ops []check.Op) error {
	return shell.WriteFileAtomically(path, func(w io.Writer) error { return check.Save(w, ops) })
}
