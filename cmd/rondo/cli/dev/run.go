package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/cli/serve"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/lab/chaos"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/wan"
	"github.com/rondodb/rondo/node"
)

// startTimeout limits the time for the cluster to become ready.
const startTimeout = 30 * time.Second

// localCluster is the cluster that "rondo dev" runs.
type localCluster struct {
	opts  options
	out   io.Writer
	nodes []*proc.Process
	link  *wan.Link // nil if there is a single region
	ready bool      // whether the cluster has started successfully
}

// runLocalCluster runs a cluster until ctx ends, a signal arrives, or the terminal is closed.
func runLocalCluster(ctx context.Context, opts options, out io.Writer) error {
	cluster := &localCluster{opts: opts, out: out}
	if opts.data != "" {
		if err := os.MkdirAll(opts.data, 0o700); err != nil {
			return fmt.Errorf("create data directory: %w", err)
		}
		return cluster.run(ctx)
	}

	tempDir, err := os.MkdirTemp("", "rondo-dev-")
	if err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	cluster.opts.data = tempDir
	err = cluster.run(ctx)
	if cluster.ready && err != nil && !errors.Is(err, shell.ErrInterrupted) {
		fmt.Fprintf(out, "Data and logs are kept in %s\n", tempDir) // for debugging the failure
		return err
	}
	return errors.Join(err, os.RemoveAll(tempDir))
}

// run starts the nodes, runs the selected mode, and stops the nodes again.
func (c *localCluster) run(ctx context.Context) (err error) {
	c.nodes, err = configureNodes(c.opts)
	if err != nil {
		return err
	}
	if c.opts.regions != nil {
		c.link = wan.New(c.opts.regionDelay)
		defer c.link.Close()
		if err := routeRegionsThroughLink(c.nodes, c.link); err != nil {
			return err
		}
	}

	stopCtx, killCtx := c.handleSignals(ctx)
	defer func() {
		// Shut the nodes down gracefully, and kill those that take too long.
		stopErr := proc.StopAll(c.nodes, serve.DrainTime+5*time.Second)
		err = errors.Join(err, stopErr, proc.KillAll(c.nodes))
		if killCtx.Err() != nil {
			err = fmt.Errorf("%w: the nodes were killed", shell.ErrInterrupted)
		}
	}()

	began := time.Now()
	if err := c.start(stopCtx); err != nil {
		if stopCtx.Err() != nil {
			return nil // interrupted during startup
		}
		return err
	}
	c.ready = true

	var play *playground // nil with --secure, because the playground has no authentication
	if !c.opts.secure {
		play, err = startPlayground(stopCtx, c.nodes, c.link, c.opts.httpHost(), max(c.opts.port-1, 0))
		if err != nil {
			return err
		}
	}
	printWelcome(c.out, c.opts, c.nodes, play, time.Since(began))

	switch {
	case c.opts.verify:
		err = c.verifyUnderFaults(stopCtx, killCtx)
	case c.opts.chaos != "":
		err = c.injectFaults(stopCtx)
	default:
		err = watchForCrashes(stopCtx, c.nodes, play)
	}
	fmt.Fprintln(c.out, "\nStopping.")
	return err
}

// handleSignals returns two contexts. stopCtx ends with ctx or on the first signal, and requests a
// graceful shutdown. killCtx ends on the second signal, which also kills the nodes.
func (c *localCluster) handleSignals(ctx context.Context) (stopCtx, killCtx context.Context) {
	stopCtx, stop := context.WithCancel(ctx)
	killCtx, kill := context.WithCancel(context.WithoutCancel(ctx))
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // it is ignored under nohup
		signal.Notify(signals, syscall.SIGHUP)
	}

	go func() { // lives as long as the process
		<-signals
		stop()
		<-signals
		kill()
		_ = proc.KillAll(c.nodes) // run calls KillAll again
	}()
	return stopCtx, killCtx
}

// start starts the nodes, and waits until the cluster is ready and its regions have their roles.
func (c *localCluster) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := proc.StartAll(ctx, c.nodes); err != nil {
		return fmt.Errorf("%w\n(is another cluster running? try --port 8070)", err)
	}
	return assignRoles(ctx, c.nodes, c.opts.regions)
}

// configureNodes returns the node processes, which are not started yet. They run this same
// executable.
func configureNodes(opts options) ([]*proc.Process, error) {
	executable, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find this program: %w", err)
	}
	nodes, err := proc.Loopback(executable, opts.data, "dev", opts.totalNodes())
	if err != nil {
		return nil, err
	}
	// Check before any log or secret file is created next to the nodes' directories.
	for _, n := range nodes {
		if err := node.CheckDataFormat(n.Data); err != nil {
			return nil, err
		}
	}

	variables, err := opts.nodeVariables()
	if err != nil {
		return nil, err
	}
	var seeds []string
	for i, n := range nodes {
		for name, value := range variables {
			n.Env = append(n.Env, name+"="+value)
		}
		if opts.regions != nil {
			n.Region = opts.regions[i/opts.nodes].name
		}
		if opts.port != 0 {
			n.Host = "127.0.0.1"
			n.HTTP = opts.port + i*portStride
			n.Peer = n.HTTP + 1
			n.Gossip = n.HTTP + 2
		}
		if opts.expose {
			n.HTTPHost = opts.httpHost()
		}
		if !opts.secure { // the file "secret" decides below whether the cluster was secured
			n.Args = append(n.Args, "--insecure")
		}
		seeds = append(seeds, fmt.Sprintf("%s:%d", n.Host, n.Gossip))
	}
	if len(nodes) > 1 {
		for _, n := range nodes {
			n.Join = seeds
		}
	}

	secretFile := filepath.Join(opts.data, "secret")
	if opts.secure {
		secretFile, err := filepath.Abs(secretFile) // the path is printed for use in other terminals
		if err != nil {
			return nil, err
		}
		return nodes, proc.Secure(nodes, secretFile)
	}
	if _, err := os.Stat(secretFile); err == nil {
		return nil, shell.UsageError(fmt.Errorf("%s contains a secured cluster, which would start without authentication: add --secure, or remove its file \"secret\"", opts.data))
	}
	return nodes, nil
}

// watchForCrashes waits until ctx ends. It fails as soon as a node exits, unless that node was killed
// through the playground. play may be nil.
func watchForCrashes(ctx context.Context, nodes []*proc.Process, play *playground) error {
	ticker := time.NewTicker(200 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		for _, n := range nodes {
			if n.Running() || ctx.Err() != nil {
				continue
			}
			if play == nil || !play.wasKilled(n) {
				return crashError(n, play)
			}
		}
	}
}

// injectFaults injects faults until ctx ends, and prints each with the state of all nodes. It does
// not heal the nodes afterwards.
func (c *localCluster) injectFaults(ctx context.Context) error {
	isDown := map[string]bool{}
	injector, err := c.newFaultInjector(func(event chaos.Event) {
		isDown[event.Node] = !event.Ended
		states := ""
		for _, n := range c.nodes {
			marker := "●"
			if isDown[n.Name] {
				marker = "○"
			}
			states += "  " + n.Name + " " + marker
		}
		fmt.Fprintf(c.out, "%s  %-36s%s\n", time.Now().Format(time.TimeOnly), faultEventText(event), states)
	})
	if err != nil {
		return err
	}
	return injector.InjectFaults(ctx)
}

// newFaultInjector returns a fault injector that calls onEvent when a fault begins or ends.
func (c *localCluster) newFaultInjector(onEvent func(chaos.Event)) (*chaos.Chaos, error) {
	return chaos.New(chaos.Config{
		Nodes:        c.nodes,
		Link:         c.link,
		Seed:         c.opts.seed,
		Level:        c.opts.chaos,
		MeanInterval: c.opts.faultInterval,
		OnEvent:      onEvent,
	})
}

// crashError describes a node that has crashed, or that was killed from outside. play may be nil.
func crashError(n *proc.Process, play *playground) error {
	err := fmt.Errorf("%s ended unexpectedly; its last output:\n%s", n.Name, n.LogTail(10))
	if play == nil {
		return err
	}
	return fmt.Errorf("%w\nto kill a node and keep the cluster running, use: curl -X POST %s/play/nodes/%s/kill", err, play.url, n.Name)
}

// faultEventText describes the beginning or the end of a fault.
func faultEventText(event chaos.Event) string {
	seconds := event.Duration.Seconds()
	switch {
	case event.Kind == chaos.Cut && event.Ended:
		return fmt.Sprintf("link is back after %.1f s", seconds)
	case event.Kind == chaos.Cut:
		return fmt.Sprintf("link between regions cut for %.1f s", seconds)
	case event.Ended:
		return fmt.Sprintf("%s is back after %.1f s", event.Node, seconds)
	case event.Kind == chaos.Kill:
		return fmt.Sprintf("%s: kill -9, restart in %.1f s", event.Node, seconds)
	case event.Kind == chaos.Pause:
		return fmt.Sprintf("%s: frozen (SIGSTOP) for %.1f s", event.Node, seconds)
	}
	return fmt.Sprintf("%s: SIGTERM, restart in %.1f s", event.Node, seconds)
}
