package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/dev"
	"github.com/rondodb/rondo/cmd/rondo/cli/ring"
	"github.com/rondodb/rondo/cmd/rondo/cli/serve"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/cli/transfer"
	"github.com/rondodb/rondo/cmd/rondo/cli/verify"
)

// Main runs one command line and returns its exit code. Commands take their streams and variables
// from the arguments; the process environment is read only to warn about misspelled variables.
func Main(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer, env func(string) (string, bool)) int {
	// Environment files and templates often define empty variables. Treat those as unset.
	lookupEnv := func(name string) (string, bool) {
		value, _ := env(name)
		value = strings.TrimSpace(value)
		return value, value != "" && !shell.IsServiceVariable(name, value)
	}

	// A larger distance would flag variables that belong to other programs.
	const maxEditDistance = 2
	s := &shell.Session{
		Stdin:               stdin,
		Stdout:              stdout,
		Stderr:              stderr,
		Env:                 lookupEnv,
		MisspelledVariables: serve.MisspelledVariables(os.Environ(), maxEditDistance),
	}
	return s.Run(ctx, newRootCommand(s), args)
}

// commandGroup is a section of "rondo --help". Each group is also one page in docs/commands/.
type commandGroup struct {
	id       string // also the file name of the page
	title    string
	commands []*cobra.Command
}

// commandGroups returns all top-level commands, in the order of the reference pages.
func commandGroups(s *shell.Session) []commandGroup {
	return []commandGroup{
		{
			id:    "nodes",
			title: "Run nodes",
			commands: []*cobra.Command{
				serve.New(s),
				dev.New(s),
				serve.NewConfigCommand(s),
				newVersionCommand(s),
			},
		},
		{
			id:    "keys",
			title: "Keys and buckets",
			commands: []*cobra.Command{
				newGetCommand(s),
				newPutCommand(s),
				newPatchCommand(s),
				newDeleteCommand(s),
				newTxnCommand(s),
				newListCommand(s),
				newHistoryCommand(s),
				newWatchCommand(s),
				newExplainCommand(s),
				newBucketsCommand(s),
			},
		},
		{
			id:    "data",
			title: "Backup and bulk data",
			commands: []*cobra.Command{
				transfer.NewBackupCommand(s),
				transfer.NewRestoreCommand(s),
				transfer.NewUndoCommand(s),
				transfer.NewJobCommand(s),
				transfer.NewImportCommand(s),
				transfer.NewExportCommand(s),
				transfer.NewCopyCommand(s),
				transfer.NewEmptyCommand(s),
			},
		},
		{
			id:    "cluster",
			title: "Cluster health and repair",
			commands: []*cobra.Command{
				newStatusCommand(s),
				newEventsCommand(s),
				newAdviseCommand(s),
				newHealthCommand(s),
				newSafeToStopCommand(s),
				newReadOnlyCommand(s),
				newRepairCommand(s),
				newHintsCommand(s),
				newTombstonesCommand(s),
				newAcceptLossCommand(s),
			},
		},
		{
			id:    "ring",
			title: "Ring and regions",
			commands: []*cobra.Command{
				ring.New(s),
				ring.NewLeaveCommand(s),
				ring.NewRegionCommand(s),
			},
		},
		{
			id:    "security",
			title: "Users and TLS",
			commands: []*cobra.Command{
				newUserCommand(s),
				newCACommand(s),
			},
		},
		{
			id:    "testing",
			title: "Benchmarks and testing",
			commands: []*cobra.Command{
				newBenchCommand(s),
				verify.New(s),
			},
		},
	}
}

// localCommands connect to no cluster, and so have no use for the global flags.
var localCommands = []string{"serve", "dev", "version"}

const rootHelp = `Rondo is a leaderless key-value database with tunable consistency. This one
program is both the server and the client.

To try it, run "rondo dev". That starts three nodes on this machine, and prints
curl commands and the address of a web console. The client commands find those
nodes by default; for another cluster, add --node.

In production, run "rondo serve" on each machine. The nodes make nightly backups
themselves, given --backup-to and --backup-interval 24h; "rondo job" shows them.`

// rootNotes follows the list of commands in "rondo --help".
const rootNotes = `An empty argument or flag value is an error, unless it is data, such as the
value of a key. An empty environment variable counts as unset.

A terminal shows control characters as escapes, and shortens long lists and
values. A file or a pipe receives the whole result, or the command fails.

Exit codes of the client commands, unless a command's help says otherwise:

    0  success
    1  failure
    2  invalid command line or arguments
    3  key or bucket not found
    4  cluster unreachable, unavailable or timed out
    5  precondition of a conditional write failed

Paths that begin with docs/ name pages of the documentation. They are in
rondo_VERSION_bundle.tar.gz, which is part of each release, and in the source.`

const rootExamples = `  # a cluster of three nodes
  rondo dev

  # in another terminal
  rondo put carts alice '{"items":["tea"]}'
  rondo get carts alice
  rondo status`

// Commands returns the tree of all commands, for generating documentation. Use Main to run one.
func Commands() *cobra.Command { return newRootCommand(&shell.Session{}) }

// newRootCommand returns the command "rondo" with its global flags and all subcommands.
func newRootCommand(s *shell.Session) *cobra.Command {
	root := &cobra.Command{
		Use:           "rondo",
		Short:         "A leaderless key-value database with tunable consistency",
		Long:          rootHelp + "\n\n" + rootNotes,
		Version:       versionText(versionInfo()),
		Example:       rootExamples,
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.Flags().Bool("version", false, "print the version")
	root.SetVersionTemplate("{{.Version}}")
	putNotesLast(root)

	flags := root.PersistentFlags()
	flags.StringSliceVar(&s.Nodes, "node", nil, "`URL` or host (port 7070) of a node; give several, separated by commas, for failover (env RONDO_NODE, default "+client.DefaultNode+")")
	flags.DurationVar(&s.Timeout, "timeout", 0, "timeout of each request, also sent to the node (default: the node's own 5s, or 15s if the node does not respond at all; 20s for the writes of import, restore and copy)")
	s.AddCredentialFlags(root)

	for _, group := range commandGroups(s) {
		root.AddGroup(&cobra.Group{ID: group.id, Title: group.title + ":"})
		for _, cmd := range group.commands {
			cmd.GroupID = group.id
			if slices.Contains(localCommands, cmd.Name()) {
				refuseClientFlags(cmd, flags)
			}
			root.AddCommand(cmd)
		}
	}
	shell.AllowDaysInDurationFlags(root)
	return root
}

// putNotesLast makes the help of root list the commands before the rules that only scripts need.
func putNotesLast(root *cobra.Command) {
	defaultHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd != root {
			defaultHelp(cmd, args)
			return
		}
		fmt.Fprintf(cmd.OutOrStdout(), "%s\n\n%s\n%s\n", rootHelp, cmd.UsageString(), rootNotes)
	})
}

// refuseClientFlags makes cmd reject the client flags, and omit them from its help. Cobra cannot
// exclude an inherited flag, so each is shadowed by a hidden one. A command's own flag of the same
// name, such as --secret-file of "rondo serve", is kept.
func refuseClientFlags(cmd *cobra.Command, clientFlags *pflag.FlagSet) {
	clientFlags.VisitAll(func(flag *pflag.Flag) {
		if cmd.Flags().Lookup(flag.Name) != nil {
			return
		}
		err := fmt.Errorf("only client commands have this flag; omit it from \"rondo %s\"", cmd.Name())
		shell.AddRefusedFlag(cmd.Flags(), flag.Name, flag.NoOptDefVal == "", err)
	})
}
