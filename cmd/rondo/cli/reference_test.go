package cli

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/node"
)

const docsDir = "../../../docs"

const generatedNotice = "<!-- Generated: go test ./cmd/rondo/cli -run TestReferencePages -rewrite -->\n"

// TestReferencePages checks that docs/commands.md, docs/commands/*.md and docs/settings.md match
// the help texts. With -rewrite, it regenerates them.
func TestReferencePages(t *testing.T) {
	pages := referencePages()
	for name, want := range pages {
		path := filepath.Join(docsDir, name)
		if *rewrite {
			require.NoError(t, os.WriteFile(path, []byte(want), 0o644))
		}
		stale := "docs/" + name + " is stale: run go test ./cmd/rondo/cli -run TestReferencePages -rewrite"
		got, err := os.ReadFile(path)
		if assert.NoError(t, err, stale) {
			assert.Equal(t, want, string(got), stale)
		}
	}

	files, err := os.ReadDir(filepath.Join(docsDir, "commands"))
	require.NoError(t, err)
	for _, file := range files {
		if _, generated := pages["commands/"+file.Name()]; !generated {
			t.Errorf("docs/commands/%s belongs to no command group: delete it", file.Name())
		}
	}
}

// TestEverythingHasHelp checks that no command or setting is added without documentation.
func TestEverythingHasHelp(t *testing.T) {
	for _, cmd := range runnableCommands(newRootCommand(&shell.Session{})) {
		assert.NotEmpty(t, cmd.Short, "Short of %s", cmd.CommandPath())
		assert.NotEmpty(t, cmd.Long, "Long of %s", cmd.CommandPath())
		assert.NotEmpty(t, cmd.Example, "Example of %s", cmd.CommandPath())
	}
	for _, setting := range node.Settings() {
		if setting.Help == "" {
			t.Errorf("the setting %s needs Help", setting.Name)
		}
	}
}

// referencePages returns the generated pages by their paths in docs/.
func referencePages() map[string]string {
	s := &shell.Session{}
	root := newRootCommand(s)
	pages := map[string]string{"settings.md": settingsPage()}
	shared := sharedFlags(runnableCommands(root))

	var index strings.Builder
	for _, group := range commandGroups(s) {
		path := "commands/" + group.id + ".md"
		fmt.Fprintf(&index, "\n### [%s](%s)\n\n| command | description | subcommands |\n| --- | --- | --- |\n", group.title, path)
		var commands []*cobra.Command
		for _, topLevel := range group.commands {
			root.AddCommand(topLevel) // so that it knows its path
			index.WriteString(indexRow(path, topLevel))
			commands = append(commands, runnableCommands(topLevel)...)
		}
		pages[path] = groupPage(group.title, commands, shared)
	}
	globalFlags := flagTable(shell.DescribeFlags(root.PersistentFlags()))
	pages["commands.md"] = fmt.Sprintf(overviewPage, generatedNotice, root.Long, examplesBlock(root), index.String(), globalFlags, flagTable(shared))
	return pages
}

// runnableCommands returns cmd and all its descendants, except those that only group others.
func runnableCommands(cmd *cobra.Command) []*cobra.Command {
	var commands []*cobra.Command
	if cmd.Runnable() {
		commands = append(commands, cmd)
	}
	for _, sub := range cmd.Commands() {
		commands = append(commands, runnableCommands(sub)...)
	}
	return commands
}

// indexRow returns the row of a top-level command in the overview. path is the command's page.
func indexRow(path string, cmd *cobra.Command) string {
	link := func(text string, target *cobra.Command) string {
		anchor := strings.ReplaceAll(target.CommandPath(), " ", "-")
		return fmt.Sprintf("[`%s`](%s#%s)", text, path, anchor)
	}
	var subcommands []string
	for _, sub := range cmd.Commands() {
		subcommands = append(subcommands, link(sub.Name(), sub))
	}
	return fmt.Sprintf("| %s | %s | %s |\n", link(cmd.CommandPath(), cmd), cmd.Short, strings.Join(subcommands, ", "))
}

func groupPage(title string, commands []*cobra.Command, shared []shell.FlagDoc) string {
	page := "# Commands: " + title + "\n\n" + generatedNotice + "\n" + groupIntroduction
	for _, cmd := range commands {
		page += commandSection(cmd, shared)
	}
	return page
}

// sharedFlags returns the flags that only the overview page describes, because at least three
// commands have them with the same description. A name refers to one row, so if it has several
// descriptions, only the most common one is shared.
func sharedFlags(commands []*cobra.Command) []shell.FlagDoc {
	const minCommands = 3
	uses := map[shell.FlagDoc]int{}
	mostCommon := map[string]shell.FlagDoc{}
	for _, cmd := range commands {
		if !cmd.HasParent() {
			continue // its flags are the global ones
		}
		for _, flag := range commandFlags(cmd) {
			uses[flag]++
			name := flagName(flag)
			if uses[flag] >= minCommands && uses[flag] > uses[mostCommon[name]] {
				mostCommon[name] = flag
			}
		}
	}

	var shared []shell.FlagDoc
	for _, name := range slices.Sorted(maps.Keys(mostCommon)) {
		shared = append(shared, mostCommon[name])
	}
	return shared
}

// flagName returns the names of a flag without its argument, such as "-o, --output".
func flagName(flag shell.FlagDoc) string {
	return flagNames.FindString(flag.Syntax)
}

var flagNames = regexp.MustCompile(`^(-\w, )?--[\w-]+`)

// commandFlags omits the global flags, which are on the overview page, and the settings, which have
// a page of their own.
func commandFlags(cmd *cobra.Command) []shell.FlagDoc {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SortFlags = false
	flags.AddFlagSet(cmd.LocalFlags())
	if cmd.Parent().HasParent() {
		flags.AddFlagSet(cmd.Parent().PersistentFlags())
	}
	if acceptsSettings(cmd) {
		for _, setting := range node.Settings() {
			flags.Lookup(setting.Name).Hidden = true
		}
	}
	return shell.DescribeFlags(flags)
}

func acceptsSettings(cmd *cobra.Command) bool {
	return cmd.LocalFlags().Lookup("config") != nil
}

// docsPath matches the path by which a help text refers to a page.
var docsPath = regexp.MustCompile(`docs/([\w/-]+\.md)(#[\w-]+)?`)

func commandSection(cmd *cobra.Command, shared []shell.FlagDoc) string {
	section := "\n## " + cmd.CommandPath() + "\n"
	hasArguments := cmd.Use != cmd.Name()
	if hasArguments {
		section += fmt.Sprintf("\n```text\n%s %s\n```\n", cmd.Parent().CommandPath(), cmd.Use)
	}
	section += "\n" + docsPath.ReplaceAllString(cmd.Long, "[$1$2](../$1$2)") + "\n"
	if len(cmd.Aliases) > 0 {
		section += "\nAliases: `" + strings.Join(cmd.Aliases, "`, `") + "`.\n"
	}
	if acceptsSettings(cmd) {
		section += "\nEvery [setting](../settings.md) is also a flag of this command.\n"
	}

	var own []shell.FlagDoc
	var sharedNames []string
	for _, flag := range commandFlags(cmd) {
		if slices.Contains(shared, flag) {
			sharedNames = append(sharedNames, "`"+flagName(flag)+"`")
		} else {
			own = append(own, flag)
		}
	}
	if len(own) > 0 {
		section += "\n" + flagTable(own)
	}
	if len(sharedNames) > 0 {
		section += "\n" + sharedFlagsParagraph(sharedNames)
	}
	return section + "\n" + examplesBlock(cmd)
}

// sharedFlagsParagraph lists the shared flags of a command. internal/test/golden reads this list
// and the tables, to check that no flag of a release is removed.
func sharedFlagsParagraph(names []string) string {
	const namesPerLine = 4 // fits into 100 columns
	var lines []string
	for chunk := range slices.Chunk(names, namesPerLine) {
		lines = append(lines, strings.Join(chunk, ", "))
	}
	return "[Shared flags](../commands.md#shared-flags): " + strings.Join(lines, ",\n") + ".\n"
}

func flagTable(flags []shell.FlagDoc) string {
	table := "| flag | description |\n| --- | --- |\n"
	for _, flag := range flags {
		usage := escapeCell(flag.Usage)
		if flag.Default != "" {
			usage += " (default: `" + flag.Default + "`)"
		}
		table += fmt.Sprintf("| `%s` | %s |\n", flag.Syntax, usage)
	}
	return table
}

// By default, an interactive zsh passes a trailing comment to the command as arguments.
func TestExamplesHaveNoTrailingComments(t *testing.T) {
	root := newRootCommand(&shell.Session{})
	for _, cmd := range append(runnableCommands(root), root) {
		assert.NotRegexp(t, `\S +#`, cmd.Example, "Example of %s", cmd.CommandPath())
	}
}

var escapeCell = strings.NewReplacer("|", `\|`, "*", `\*`).Replace

// examplesBlock turns the comments of the examples into text, because an interactive zsh would run them.
func examplesBlock(cmd *cobra.Command) string {
	var blocks []string
	unindented := strings.ReplaceAll("\n"+cmd.Example, "\n  ", "\n")
	for i, commands := range strings.Split(unindented, "\n# ") {
		if i > 0 {
			comment, rest, _ := strings.Cut(commands, "\n")
			blocks = append(blocks, strings.ToUpper(comment[:1])+comment[1:]+":\n")
			commands = rest
		}
		if commands != "" {
			blocks = append(blocks, "```sh\n"+strings.TrimSpace(commands)+"\n```\n")
		}
	}
	return strings.Join(blocks, "\n")
}

func settingsPage() string {
	page := fmt.Sprintf(settingsIntroduction, generatedNotice)
	group := ""
	for _, setting := range node.Settings() {
		if setting.Group != group {
			group = setting.Group
			page += "\n## " + group + "\n\n| setting | variable | default | description |\n| --- | --- | --- | --- |\n"
		}
		defaultValue := "none"
		if setting.Default != "" {
			defaultValue = "`" + setting.Default + "`"
		}
		page += fmt.Sprintf("| `%s` | `%s` | %s | %s |\n", setting.Name, setting.EnvVarName(), defaultValue, escapeCell(setting.Help))
	}
	return page
}

// markdown turns each ´ into a backtick, which a raw string literal cannot contain.
var markdown = strings.NewReplacer("´", "`").Replace

var groupIntroduction = markdown(`´--help´ prints the same text. See [the overview](../commands.md) for global flags, credentials and
exit codes.
`)

var overviewPage = markdown(`# Command-line reference

%s
%s

%s
## Commands
%s
## Global flags

These flags say how to connect to a cluster. ´rondo serve´, ´rondo dev´ and ´rondo version´ refuse
them, except for the [settings](settings.md) of ´rondo serve´ that have the same names.

%s
Durations are written like ´90s´, ´1h30m´, ´30d´ or ´2w´.

## Credentials

Log in as ´admin´ with ´--secret-file´, or as any user with ´--user´. There is no flag for the
password itself, because other users of the machine can see command-line arguments.

With a cluster secret or a CA certificate, an address without ´http://´ or ´https://´ defaults to
HTTPS.

The password is sent to other machines only over HTTPS, unless you add ´--plain-http´.
´rondo verify´ also connects to the addresses that the nodes advertise. Those nodes receive the
password only if their certificate is signed by the cluster's CA.

## Shared flags

Each command lists which of these flags it accepts.

%s`)

var settingsIntroduction = markdown(`# Node settings

%s
Each setting can be given as a flag of ´rondo serve´ (´--max-value 1MiB´), as an environment
variable (´RONDO_MAX_VALUE=1MiB´), or as a key in the TOML file given by ´--config´
(´max-value = "1MiB"´). Flags override the environment, which overrides the file.
´rondo config print´ shows the effective values and their sources.

Most clusters need only the first group, and a [backup location](#backup). To try a setting, pass it
to [´rondo dev´](commands/nodes.md#rondo-dev).
`)
