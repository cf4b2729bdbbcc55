package serve

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/node"
)

// usageColumns is the width at which the descriptions of flags are wrapped.
const usageColumns = 100

// printGroupedUsage replaces cobra's usage text, which would list all settings in one block.
func printGroupedUsage(cmd *cobra.Command) error {
	groupOf := map[string]string{}
	for _, setting := range node.Settings() {
		groupOf[setting.Name] = setting.Group
	}

	var titles []string
	groups := map[string]*pflag.FlagSet{}
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		title, isSetting := groupOf[flag.Name]
		if !isSetting {
			title = "Other"
		}
		if groups[title] == nil {
			titles = append(titles, title)
			groups[title] = &pflag.FlagSet{}
		}
		groups[title].AddFlag(flag)
	})

	text := fmt.Sprintf("Usage:\n  %s\n\nExamples:\n%s\n", cmd.UseLine(), cmd.Example)
	for _, title := range titles {
		text += fmt.Sprintf("\n%s flags:\n%s", title, groups[title].FlagUsagesWrapped(usageColumns))
	}
	_, err := fmt.Fprint(cmd.OutOrStderr(), text)
	return err
}
