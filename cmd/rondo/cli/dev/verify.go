package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	report "github.com/rondodb/rondo/cmd/rondo/cli/verify"
	"github.com/rondodb/rondo/cmd/rondo/lab/chaos"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/pacing"
)

// maxWarmUp limits how long the load runs before the faults and --duration begin.
const maxWarmUp = 20 * time.Second

// verifyUnderFaults generates load while it injects faults, for --duration or until stopCtx ends.
// It then heals the cluster and prints the report. When killCtx ends, it returns immediately.
func (c *localCluster) verifyUnderFaults(stopCtx, killCtx context.Context) error {
	config, err := c.verifyConfig()
	if err != nil {
		return err
	}
	view := report.NewProgressView(c.out, c.opts.duration)
	config.Progress = view.Show
	verifier, err := verify.New(config)
	if err != nil {
		return err
	}
	defer verifier.Close()

	result, err := c.loadUnderFaults(stopCtx, killCtx, verifier)
	view.Clear()
	if killCtx.Err() != nil {
		return shell.ErrInterrupted // the history is incomplete
	}
	if err != nil {
		return err
	}
	return reportVerdict(result, c.opts.data, c.out)
}

// verifyConfig returns the configuration of the workload for this cluster.
func (c *localCluster) verifyConfig() (verify.Config, error) {
	// A sticky client is affected only by the faults of its own node, and only until its short
	// timeout.
	config := verify.Config{Seed: c.opts.seed, Sticky: true, Timeout: time.Second, Batches: true, TxnClients: 3}
	for _, n := range c.nodes {
		config.Nodes = append(config.Nodes, n.URL())
		config.Names = append(config.Names, n.Name)
	}
	if c.opts.regions != nil {
		var regions []api.Region
		for _, r := range c.opts.regions {
			regions = append(regions, api.Region{Name: r.name, Role: r.role})
		}
		config.SetRegions(regions)
		// This level keeps working while the link is cut, so the regions diverge and have to converge.
		config.Options = client.Options{R: "local", W: "local"}
	}

	var err error
	config.Client, err = c.nodes[0].Client()
	return config, err
}

// loadUnderFaults runs the workload and the fault injector together, heals the cluster, and returns
// the checked history.
func (c *localCluster) loadUnderFaults(stopCtx, killCtx context.Context, verifier *verify.Verifier) (*verify.Result, error) {
	injector, err := c.newFaultInjector(func(event chaos.Event) {
		if !event.Ended || event.Kind == chaos.Cut { // the verifier itself detects that a node is back
			verifier.RecordEvent(faultEventText(event))
		}
	})
	if err != nil {
		return nil, err
	}
	if err := verifier.Prepare(stopCtx); err != nil {
		if stopCtx.Err() != nil {
			return nil, shell.ErrInterrupted
		}
		return nil, err
	}

	loadCtx, endLoad := context.WithCancel(stopCtx)
	defer endLoad()
	injectorErr := make(chan error, 1)
	go func() {
		defer endLoad() // also if a node fails to restart
		awaitFirstTransaction(loadCtx, verifier)
		faultsCtx, cancel := context.WithTimeout(loadCtx, c.opts.duration)
		defer cancel()
		injectorErr <- injector.InjectFaults(faultsCtx)
	}()
	loadErr := verifier.GenerateLoad(loadCtx)
	endLoad()
	if err := errors.Join(loadErr, <-injectorErr); err != nil {
		return nil, err
	}

	verifier.RecordEvent("no more faults: restarting all nodes and reading back every key")
	if err := injector.Heal(killCtx); err != nil {
		return nil, err
	}
	return verifier.Finish(killCtx)
}

// awaitFirstTransaction waits up to maxWarmUp for a transaction to succeed. The first one in a cluster
// takes several extra round trips, and a fault during those could leave a short run inconclusive.
func awaitFirstTransaction(ctx context.Context, verifier *verify.Verifier) {
	ctx, cancel := context.WithTimeout(ctx, maxWarmUp)
	defer cancel()
	succeeded := func(o check.Op) bool { return o.Outcome == check.OK && len(o.Steps) > 1 }
	for !slices.ContainsFunc(verifier.History(), succeeded) {
		if pacing.Sleep(ctx, 100*time.Millisecond) != nil {
			return
		}
	}
}

// reportVerdict prints the report. Unless the verification passed, it saves the history in dataDir
// and returns an error with the exit code.
func reportVerdict(result *verify.Result, dataDir string, out io.Writer) error {
	failure := report.PrintReport(&shell.Session{Stdout: out}, result)
	if failure == nil {
		return nil
	}
	path := filepath.Join(dataDir, "history.jsonl")
	if err := report.SaveHistory(path, result.History); err != nil {
		return errors.Join(failure, err)
	}
	fmt.Fprintf(out, "\nThe history is in %s; check it again with: rondo verify --check %s\n", shell.Quote(path), shell.QuoteWord(path))
	return failure
}
