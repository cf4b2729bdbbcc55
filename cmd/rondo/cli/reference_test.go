package cli

import (
	"fmt"
	"os"
	"path/filepath"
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

	var index strings.Builder
	for _, group := range commandGroups(s) {
		path := "commands/" + group.id + ".md"
		page := "# Commands: " + group.title + "\n\n" + generatedNotice + "\n" + groupIntroduction
		fmt.Fprintf(&index, "\n### [%s](%s)\n\n| command | description |\n| --- | --- |\n", group.title, path)
		for _, topLevel := range group.commands {
			root.AddCommand(topLevel) // so that it knows its path
			for _, cmd := range runnableCommands(topLevel) {
				anchor := strings.ReplaceAll(cmd.CommandPath(), " ", "-")
				fmt.Fprintf(&index, "| [`%s`](%s#%s) | %s |\n", cmd.CommandPath(), path, anchor, cmd.Short)
				page += commandSection(cmd)
			}
		}
		pages[path] = page
	}
	pages["commands.md"] = fmt.Sprintf(overviewPage, generatedNotice, root.Long, examplesBlock(root), index.String(), flagTable(root.PersistentFlags()))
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

func commandSection(cmd *cobra.Command) string {
	section := fmt.Sprintf("\n## %s\n\n```text\n%s %s\n```\n\n%s\n", cmd.CommandPath(), cmd.Parent().CommandPath(), cmd.Use, cmd.Long)
	if len(cmd.Aliases) > 0 {
		section += "\nAliases: `" + strings.Join(cmd.Aliases, "`, `") + "`.\n"
	}

	// The global flags are on the overview page, and the settings have a page of their own.
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SortFlags = false
	flags.AddFlagSet(cmd.LocalFlags())
	if cmd.Parent().HasParent() {
		flags.AddFlagSet(cmd.Parent().PersistentFlags())
	}
	if flags.Lookup("config") != nil {
		section += "\nEvery [setting](../settings.md) is also a flag of this command.\n"
		for _, setting := range node.Settings() {
			flags.Lookup(setting.Name).Hidden = true
		}
	}
	if flags.HasAvailableFlags() {
		section += "\n" + flagTable(flags)
	}
	return section + "\n" + examplesBlock(cmd)
}

func flagTable(flags *pflag.FlagSet) string {
	table := "| flag | description |\n| --- | --- |\n"
	for _, flag := range shell.DescribeFlags(flags) {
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

func examplesBlock(cmd *cobra.Command) string {
	block := "```sh\n"
	for line := range strings.Lines(cmd.Example) {
		block += strings.TrimPrefix(line, "  ")
	}
	return block + "\n```\n"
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

Every command that connects to a node accepts credentials:

| authenticate as | flags | environment variables |
| --- | --- | --- |
| ´admin´, with the cluster secret | ´--secret-file FILE´ | ´RONDO_SECRET_FILE´ |
| a user | ´--user NAME --password-file FILE´ | ´RONDO_USER´ with ´RONDO_PASSWORD´ or ´RONDO_PASSWORD_FILE´ |

There is no flag for the password itself, because other users of the machine can see command-line
arguments. If the password is missing, the command prompts for it on the terminal.

The cluster secret also lets the command verify the TLS certificates of the nodes. Without the
secret, save the output of ´rondo ca´ to a file and pass it with ´--ca FILE´ or ´RONDO_CA´. With a
secret or a CA certificate, an address without ´http://´ or ´https://´ defaults to HTTPS.

The password is sent to other machines only over HTTPS, unless you add ´--plain-http´.
´rondo verify´ also connects to the addresses that the nodes advertise. Those nodes receive the
password only if their certificate is signed by the cluster's CA.
`)

var settingsIntroduction = markdown(`# Node settings

%s
Each setting can be given as a flag of ´rondo serve´ (´--max-value 1MiB´), as an environment
variable (´RONDO_MAX_VALUE=1MiB´), or as a key in the TOML file given by ´--config´
(´max-value = "1MiB"´). Flags override the environment, which overrides the file.
´rondo config print´ shows the effective values and their sources.

Most clusters need only the first group, and a [backup location](#backup). To try a setting, pass it
to [´rondo dev´](commands/nodes.md#rondo-dev).
`)
