package serve

import (
	"context"
	"log/slog"
	"math"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/node"
)

const configHelp = `Show the configuration of a node. To change a setting, restart the node with
another flag, variable or configuration file.`

const configPrintHelp = `Print every setting with its value and its source: flag, env, file or default.

The command accepts the flags of "rondo serve" and shows the resulting
configuration without starting a node. With --node, it prints the settings of
that running node.`

const configPrintExamples = `  rondo config print --config rondo.toml
  rondo config print --node n1
  RONDO_ZONE=b rondo config print -o json`

// NewConfigCommand returns the command "rondo config".
func NewConfigCommand(s *shell.Session) *cobra.Command {
	printCmd := &cobra.Command{
		Use:     "print",
		Short:   "Print every setting with its value and source",
		Long:    configPrintHelp,
		Example: configPrintExamples,
		Args:    cobra.NoArgs,
	}
	s.AddOutputFlag(printCmd.Flags(), "table", "json")
	addSettingFlags(printCmd)
	printCmd.RunE = func(cmd *cobra.Command, _ []string) error {
		settings, err := effectiveSettings(s, cmd)
		if err != nil {
			return err
		}
		table := shell.NewTable("SETTING", "VALUE", "SOURCE")
		for _, setting := range settings {
			table.AddRow(setting.Name, setting.Value, setting.Source)
		}
		return s.PrintResult(settings, table.String())
	}

	cmd := &cobra.Command{
		Use:     "config",
		Short:   "Show the configuration of a node",
		Long:    configHelp,
		Example: "  rondo config print",
		// Cobra checks the arguments only of a command that can run.
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(printCmd)
	return cmd
}

// effectiveSettings returns the settings of the running node given by --node or, without that flag,
// those that "rondo serve" would use.
func effectiveSettings(s *shell.Session, cmd *cobra.Command) ([]api.ConfigValue, error) {
	if len(s.Nodes) == 0 {
		c, err := loadConfig(s, cmd)
		if err != nil {
			return nil, err
		}
		if unknown := MisspelledVariables(os.Environ(), math.MaxInt); len(unknown) > 0 {
			s.Logf("%s: %s", shell.UnknownVariablesWarning, strings.Join(unknown, ", "))
		}
		return node.DescribeConfig(c), c.CheckProvisioning()
	}

	// In this command, node settings shadow the global flags of the same names.
	s.SecretFile = cmd.Flags().Lookup("secret-file").Value.String()
	s.PlainHTTP = s.PlainHTTP || cmd.Flags().Lookup("plain-http").Value.String() == "true"
	c, err := s.Dial(1)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	status, err := admin.NodeStatus(cmd.Context(), c.Prefer(0))
	if err != nil {
		return nil, err
	}
	return status.Settings, nil
}

// addSettingFlags adds a flag for each node setting, and --config. The help lists them in groups.
func addSettingFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.SortFlags = false
	for _, setting := range node.Settings() {
		flag := AddSettingFlag(flags, setting)
		flag.Annotations = map[string][]string{shell.FlagGroupAnnotation: {setting.Group}}
	}
	flags.Var(&settingFlag{placeholder: "FILE"}, "config", "configuration file in TOML format (env RONDO_CONFIG)")
	cmd.SetUsageFunc(printGroupedUsage)
}

// AddSettingFlag adds the flag of a node setting, and returns it. Pass its value to node.LoadConfig,
// which validates it.
func AddSettingFlag(flags *pflag.FlagSet, setting node.Setting) *pflag.Flag {
	if setting.IsBool() {
		flags.Bool(setting.Name, false, setting.Help)
	} else {
		flags.Var(&settingFlag{value: setting.Default, placeholder: setting.Placeholder}, setting.Name, setting.Help)
	}
	return flags.Lookup(setting.Name)
}

// settingFlag implements pflag.Value for a node setting. It only stores the text, which node.LoadConfig
// validates together with the values from the environment and the file.
type settingFlag struct {
	value       string
	placeholder string // stands for the value in the help text
}

// String returns the value as given.
func (v *settingFlag) String() string { return v.value }

// Set accepts any text.
func (v *settingFlag) Set(text string) error {
	v.value = text
	return nil
}

// Type returns the placeholder for the help text, in ASCII, because pflag aligns columns by bytes.
func (v *settingFlag) Type() string { return strings.ReplaceAll(v.placeholder, "…", "...") }

// loadConfig merges the flags, the environment, the configuration file and the defaults.
func loadConfig(s *shell.Session, cmd *cobra.Command) (node.Config, error) {
	lookupFlag := func(name string) (value string, isSet bool) {
		flag := cmd.Flags().Lookup(name)
		return flag.Value.String(), flag.Changed
	}
	path, _ := lookupFlag("config")
	if path == "" {
		path, _ = s.Env("RONDO_CONFIG")
	}

	config, err := node.LoadConfig(path, lookupFlag, s.Env)
	if err != nil {
		return config, shell.ErrorWithExitCode(shell.ExitUsage, err, "") // the error includes the remedy
	}
	return config, nil
}

// DevExposeVariable sets the default of "rondo dev --expose". The container image defines it for
// every command, so a node must not report it as misspelled.
const DevExposeVariable = "RONDO_DEV_EXPOSE"

// MisspelledVariables lists the unknown RONDO_* variables in environ, each with the closest known
// name. It omits those whose edit distance from every known name exceeds maxDistance.
func MisspelledVariables(environ []string, maxDistance int) []string {
	known := append([]string{"RONDO_CONFIG", DevExposeVariable}, shell.ClientVariables...)
	for _, setting := range node.Settings() {
		known = append(known, setting.EnvVarName())
	}

	var misspelled []string
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		if !strings.HasPrefix(name, "RONDO_") || slices.Contains(known, name) || shell.IsServiceVariable(name, value) {
			continue
		}
		if value == "" {
			continue // Docker Compose cannot remove a variable of an env_file, only empty it
		}
		if similar := shell.ClosestNames(name, known, maxDistance); len(similar) > 0 {
			misspelled = append(misspelled, name+" (did you mean "+similar[0]+"?)")
		}
	}
	return misspelled
}

// waitForShutdown blocks until the node should shut down. It returns an error if that is because a
// listener has failed.
//
// After the first SIGTERM, the node reports "not ready" but keeps serving for drainDelay, so that
// load balancers can remove it. Ctrl-C, a second signal or a negative drainDelay skips that.
func waitForShutdown(ctx context.Context, n *node.Node, signals <-chan os.Signal, drainDelay time.Duration, logger *slog.Logger) error {
	var delayOver <-chan time.Time // nil until the first SIGTERM
	for {
		select {
		case received := <-signals:
			if received != syscall.SIGTERM || delayOver != nil || drainDelay < 0 {
				return nil
			}
			n.Drain()
			delayOver = time.After(drainDelay)
			logger.Info("reporting not ready; serving until the drain delay is over", "drain_delay", drainDelay)
		case <-delayOver:
			return nil
		case <-ctx.Done():
			return nil
		case err := <-n.Failed():
			logger.Error("the node cannot continue, stopping", "error", err)
			return err
		}
	}
}
