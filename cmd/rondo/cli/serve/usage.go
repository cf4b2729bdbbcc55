package serve

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// usageColumns is the width at which the descriptions of flags are wrapped.
const usageColumns = 100

// printGroupedUsage replaces cobra's usage text, which would list all settings in one block.
func printGroupedUsage(cmd *cobra.Command) error {
	text := fmt.Sprintf("Usage:\n  %s\n\nExamples:\n%s\n", cmd.UseLine(), cmd.Example)
	groups := shell.GroupFlags(cmd.LocalFlags())
	if cmd.HasAvailableInheritedFlags() {
		groups = append(groups, shell.FlagGroup{Title: "Global flags", Flags: cmd.InheritedFlags()})
	}
	for _, group := range groups {
		text += fmt.Sprintf("\n%s:\n%s", group.Title, group.Flags.FlagUsagesWrapped(usageColumns))
	}
	_, err := fmt.Fprint(cmd.OutOrStderr(), text)
	return err
}
