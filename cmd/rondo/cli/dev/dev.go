package dev

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cmd/rondo/cli/serve"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/lab/chaos"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

const (
	maxNodes   = 9  // per region
	portStride = 10 // distance between the ports of consecutive nodes
)

// options holds the flags of "rondo dev".
type options struct {
	nodes       int           // per region
	port        int           // HTTP port of the first node; 0 = any free ports
	regions     []region      // nil = a single region
	regionDelay time.Duration // simulated round-trip time between regions
	data        string        // directory for data and logs; "" = a temporary one
	verbose     bool
	secure      bool // use a cluster secret
	expose      bool // serve the HTTP ports on all interfaces, not only on loopback

	settings map[string]string // for all nodes, by environment variable; see readSettings

	chaos         chaos.Level   // "" = no fault injection
	faultInterval time.Duration // mean time between faults
	seed          uint64        // for the sequence of faults
	verify        bool
	duration      time.Duration // of the load for --verify
}

// totalNodes returns the number of nodes in all regions.
func (o *options) totalNodes() int { return o.nodes * max(len(o.regions), 1) }

// httpHost returns the address on which the HTTP ports of the nodes and of the console listen.
func (o *options) httpHost() string {
	if o.expose {
		return "0.0.0.0"
	}
	return "127.0.0.1"
}

const devHelp = `Run a local cluster on loopback ports, with one process per node. Ctrl-C shuts
the cluster down.

Inject faults from the web console or with --chaos. If you kill a node process
yourself, that counts as a crash, and the whole cluster stops.

With --secure, the cluster secret is in the file "secret" in the data directory.

Backups go to "backups" in the data directory, so POST /v1/backups and the
console's Backups page work at once. To restore into a later cluster, give both
the same --backup-to, outside their data directories. The later cluster's first
backup then needs {"force":true}.

The settings of "rondo serve" apply to all nodes. Give them as flags, such as
--max-value 1MiB, or as variables, such as RONDO_MAX_VALUE=1MiB. Here, --cache
defaults to 32MiB and --log-level to warn. The settings for names, addresses,
membership, TLS and shutdown that this command chooses itself are refused, and
so is a configuration file. --anonymous needs --secure.

With --expose, the HTTP ports and the console listen on all network interfaces.
Unless you add --secure, anyone who can reach them has full access. The
container image sets RONDO_DEV_EXPOSE=true, so that "docker run -p" works.

With --regions, traffic between regions passes through a simulated link with a
round-trip time of --region-delay, at most 300ms. Cutting the link in the
console partitions every region from the others. --chaos also cuts it, and
--verify uses the consistency level local.

With --chaos, nodes are killed (kill -9), frozen or shut down, and come back
after a while. "gentle" affects one node at a time, so requests succeed through
the others. "harsh" also affects several or all nodes at once. A second Ctrl-C
kills the nodes that have not stopped yet.

With --verify, clients read and write during the faults, for --duration or until
Ctrl-C. Then all nodes are restarted, and the acknowledged operations are
checked against the stored data. The exit code is 0 if no guarantee was
violated; otherwise the data and the history are kept.`

const devExamples = `  rondo dev
  rondo dev --nodes 5 --data ./dev-data
  rondo dev --slow 50ms --backup-interval 1h

  # with TLS and authentication
  rondo dev --secure

  # six nodes, by default with 80 ms between the regions
  rondo dev --regions eu,us
  rondo dev --regions eu,us:replica --region-delay 150ms

  # with faults; run "rondo verify" in another terminal
  rondo dev --chaos
  rondo dev --chaos=harsh --every 3s

  # load, faults and consistency check
  rondo dev --verify`

// New returns the command "rondo dev".
func New(s *shell.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "dev",
		Short:   "Run a local cluster for development and fault injection",
		Long:    devHelp,
		Example: devExamples,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return fmt.Errorf("unexpected argument %q: write a level as --chaos=LEVEL", args[0])
			}
			return nil
		},
	}
	var opts options
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.IntVar(&opts.nodes, "nodes", 3, "run `N` nodes; with --regions, in each region")
	regions := flags.StringSlice("regions", nil, "run two or three `REGIONS`, such as eu,us; eu,us:replica makes us a read replica")
	flags.DurationVar(&opts.regionDelay, "region-delay", 80*time.Millisecond, "simulated round-trip `TIME` between regions")
	flags.IntVar(&opts.port, "port", 7070, "HTTP `PORT` of the first node; each further node adds 10; 0 picks free ports")
	flags.StringVar(&opts.data, "data", "", "keep the data in `DIR` (default: a temporary directory that is removed on exit)")
	flags.BoolVar(&opts.secure, "secure", false, "create a cluster secret, and require TLS and authentication")
	flags.BoolVar(&opts.expose, "expose", false, "serve HTTP on all network interfaces, not only on loopback (env "+serve.DevExposeVariable+")")
	flags.BoolVarP(&opts.verbose, "verbose", "v", false, "run the nodes with log level info instead of warn")
	chaosLevel := flags.String("chaos", "", "inject faults at this `LEVEL`: gentle or harsh; write it as --chaos=LEVEL")
	flags.Lookup("chaos").NoOptDefVal = string(chaos.Gentle)
	flags.DurationVar(&opts.faultInterval, "every", chaos.DefaultEvery, "mean `TIME` between faults")
	flags.Uint64Var(&opts.seed, "seed", 0, "`SEED` for the sequence of faults (default: random)")
	flags.BoolVar(&opts.verify, "verify", false, "generate load during faults (--chaos=gentle by default), and check the consistency guarantees")
	flags.DurationVar(&opts.duration, "duration", time.Minute, "`TIME` for which --verify generates load")
	addSettingFlags(flags)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		opts.chaos = chaos.Level(*chaosLevel)
		if opts.verify && !flags.Changed("chaos") {
			opts.chaos = chaos.Gentle
		}
		if flags.Changed("regions") {
			var err error
			opts.regions, err = parseRegions(*regions)
			if err != nil {
				return shell.UsageError(fmt.Errorf("--regions: %w", err))
			}
		}
		if value, isSet := s.Env(serve.DevExposeVariable); isSet && !flags.Changed("expose") {
			var err error
			opts.expose, err = strconv.ParseBool(value)
			if err != nil {
				return shell.UsageError(fmt.Errorf("%s=%s: use true or false", serve.DevExposeVariable, value))
			}
		}
		if err := opts.validateAndPickSeed(cmd); err != nil {
			return shell.UsageError(err)
		}
		if err := shell.RequirePositive(flags, "duration", "every"); err != nil {
			return err
		}
		if err := opts.readSettings(s, flags); err != nil {
			return shell.UsageError(err)
		}

		signal.Ignore(syscall.SIGPIPE) // "rondo dev | head" must keep running until Ctrl-C
		return runLocalCluster(cmd.Context(), opts, s.Stdout)
	}
	return cmd
}

// validateAndPickSeed rejects invalid values and combinations of flags. It also picks a seed if
// none was given.
func (o *options) validateAndPickSeed(cmd *cobra.Command) error {
	changed := cmd.Flags().Changed
	injectsFaults := o.verify || changed("chaos")
	maxPort := 65535 - portStride*o.totalNodes()
	switch {
	case o.nodes < 1 || o.nodes > maxNodes:
		return fmt.Errorf("--nodes %d: use 1 to %d", o.nodes, maxNodes)
	case o.port < 0 || o.port > maxPort:
		return fmt.Errorf("--port %d: use 0 (any free ports) to %d", o.port, maxPort)
	case o.port == 0 && o.expose:
		return errors.New("--port 0 picks ports that are free only on loopback: choose a port, or add --expose=false")
	case o.regions == nil && changed("region-delay"):
		return errors.New("--region-delay is the delay between regions: add --regions eu,us")
	case o.regionDelay < 0 || o.regionDelay > maxRegionDelay:
		return fmt.Errorf("--region-delay %v: use 0 to %v", o.regionDelay, maxRegionDelay)
	case !o.verify && changed("duration"):
		return errors.New("--duration applies only to the load of --verify: add --verify")
	case !injectsFaults && (changed("every") || changed("seed")):
		return errors.New("--every and --seed apply only to fault injection: add --chaos")
	case !injectsFaults:
		return nil
	case !proc.CanSignal:
		return errors.New("--chaos is not supported on this operating system, which cannot signal processes")
	case o.chaos == "":
		return errors.New("--chaos=: use gentle or harsh")
	}

	if !changed("seed") {
		o.seed = rand.Uint64N(1_000_000) // short enough to type again
	}
	if _, err := chaos.NewPlan(o.chaos, o.nodes, o.faultInterval, o.seed); err != nil {
		return fmt.Errorf("--chaos=%s: %w", o.chaos, err)
	}
	return nil
}
