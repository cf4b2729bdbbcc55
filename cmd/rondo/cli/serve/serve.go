package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/logqueue"
	"github.com/rondodb/rondo/node"
)

// DrainTime is the time limit for a graceful shutdown.
const DrainTime = 10 * time.Second

// ExitInvalidSetting is the exit code after which a service manager should not restart the node. It is
// EX_CONFIG of sysexits.h. shell.ExitUsage would not do, because a Go program also exits with 2 when it
// crashes.
const ExitInvalidSetting = 78

const serveHelp = `Run a node until it receives SIGTERM or Ctrl-C. It then shuts down gracefully,
and exits with 0.

Every flag can also be set as an environment variable (--http is RONDO_HTTP) or
as a key in the TOML file given by --config. Flags override the environment,
which overrides the file. "rondo config print" shows the effective values and
their sources.

The exit code is 78 if a setting is invalid, so that restarting would not help.
Under systemd, the node supports Type=notify.

See docs/operations/cluster-setup.md and
docs/operations/upgrades.md#graceful-shutdown.`

const serveExamples = `  # a single node
  rondo serve --data ./data

  # three nodes on three machines; run this on each, with its own --name and --advertise
  rondo serve --data /var/lib/rondo --http 0.0.0.0:7070 --peer 0.0.0.0:7071 --gossip 0.0.0.0:7072 \
    --name n1 --advertise 10.0.0.1 --join 10.0.0.1:7072,10.0.0.2:7072,10.0.0.3:7072 \
    --founders n1,n2,n3 --secret-file /etc/rondo/secret`

// New returns the command "rondo serve", which runs one node until SIGTERM or Ctrl-C.
func New(s *shell.Session) *cobra.Command {
	var relays map[string]string
	cmd := &cobra.Command{
		Use:     "serve",
		Short:   "Run a node",
		Long:    serveHelp,
		Example: serveExamples,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			config, err := loadConfig(s, cmd)
			if err != nil {
				return shell.ErrorWithExitCode(ExitInvalidSetting, err, "")
			}
			if len(relays) > 0 {
				config.Reroute(relayTable(relays).lookup)
			}
			return serveWithLogQueue(s, cmd, config)
		},
	}
	addSettingFlags(cmd)
	cmd.Flags().StringToStringVar(&relays, rerouteFlag, nil, "for rondo dev: use a relay instead of an address")
	cmd.Flags().Lookup(rerouteFlag).Hidden = true
	return cmd
}

// serveWithLogQueue calls serve, and sends all output through one queue. A direct write to a blocked
// log would stall the node, or keep it from exiting.
func serveWithLogQueue(s *shell.Session, cmd *cobra.Command, config node.Config) error {
	logs := logqueue.New(s.Stderr, func(w io.Writer) slog.Handler { return newLogHandler(config, w) })
	defer logs.Close()
	config.LogQueue = logs
	s.Stderr = logs.Writer(logqueue.High)

	// Libraries such as net/http use the standard logger for some warnings.
	defer log.SetOutput(log.Writer())
	log.SetOutput(logs.Writer(logqueue.Normal))

	notifySocket, _ := s.Env("NOTIFY_SOCKET")
	if err := serve(cmd.Context(), config, notifySocket, logs.Logger()); err != nil {
		s.PrintError(cmd, err)
		return shell.SilentExitError(shell.ExitCode(err))
	}
	return nil
}

// serve runs a node until ctx ends or a signal arrives, and then shuts it down gracefully.
// notifySocket is the address of the service manager, or "".
func serve(ctx context.Context, config node.Config, notifySocket string, logger *slog.Logger) error {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	// Neither a closed terminal nor a closed log pipe may terminate the node.
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)

	stopTuning := TuneRuntime(config.Memory, config.Cache)
	defer stopTuning()
	config.UnknownVariables = MisspelledVariables(os.Environ(), math.MaxInt)
	if len(config.UnknownVariables) > 0 {
		logger.Warn(shell.UnknownVariablesWarning, "unknown", strings.Join(config.UnknownVariables, ", "))
	}

	n, err := node.New(config, logger)
	if err != nil {
		return shell.ErrorWithExitCode(ExitInvalidSetting, err, "")
	}
	err = n.Open()
	if errors.Is(err, node.ErrUnprotected) {
		return shell.ErrorWithExitCode(ExitInvalidSetting, err, "")
	}
	if err != nil {
		return fmt.Errorf("start node: %w", err)
	}
	stopReporting := reportToSystemd(notifySocket, n, logger)
	listenerErr := waitForShutdown(ctx, n, signals, config.DrainDelay, logger)
	stopReporting()

	logger.Info("draining", "limit", DrainTime)
	signal.Stop(signals) // another signal now terminates the process
	drainCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), DrainTime)
	defer cancel()
	if err := errors.Join(listenerErr, n.Close(drainCtx)); err != nil {
		return err
	}
	logger.Info("stopped cleanly")
	return nil
}

// newLogHandler returns a handler with the configured format and level.
func newLogHandler(config node.Config, w io.Writer) slog.Handler {
	var level slog.Level
	_ = level.UnmarshalText([]byte(config.LogLevel)) // validated by node.LoadConfig
	options := &slog.HandlerOptions{Level: level}
	if config.LogFormat == "json" {
		return slog.NewJSONHandler(w, options)
	}
	return slog.NewTextHandler(w, options)
}
