package shell

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// maxTypoDistance is the edit distance up to which a mistyped command or flag gets a suggestion.
const maxTypoDistance = 2

// Run executes a command line, prints its error if there is one, and returns the exit code.
func (s *Session) Run(ctx context.Context, root *cobra.Command, args []string) int {
	root.SetArgs(append([]string{}, args...)) // with nil, cobra would use os.Args
	root.SetIn(s.Stdin)
	help := &Printer{Session: s}
	root.SetOut(help)
	root.SetErr(s.Stderr)

	actionStarted := false
	guardActions(root, &actionStarted)
	cmd, err := root.ExecuteContextC(ctx)

	// In "rondo put b k $value", the variable may contain "-h". That must not look like a success.
	helpAmongArguments := cmd.Flags().Changed("help") && cmd.Flags().NArg() > 0
	if err == nil && !actionStarted && helpAmongArguments {
		err = errors.New("the flag -h prints the help: the command was not run")
	}
	switch {
	case help.err != nil: // cobra ignores it
		err = help.err
	case err == nil:
		return ExitOK
	case !actionStarted:
		err = commandLineError(cmd, err)
	}
	s.PrintError(cmd, err)
	return ExitCode(err)
}

// guardActions makes cmd and its descendants reject empty values, and set *started when their action
// begins. Cobra has no error type for invalid flags and arguments, so this is how Run tells them from
// other errors.
func guardActions(cmd *cobra.Command, started *bool) {
	if action := cmd.RunE; action != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if err := rejectEmptyValues(cmd, args); err != nil {
				return err
			}
			*started = true
			return action(cmd, args)
		}
	}
	for _, sub := range cmd.Commands() {
		guardActions(sub, started)
	}
}

// commandLineError turns cobra's error about flags or arguments into a usage error. It adds a
// one-line suggestion for a mistyped command or flag.
func commandLineError(cmd *cobra.Command, err error) error {
	message, _, _ := strings.Cut(err.Error(), "\n\nDid you mean")

	var typed string
	if _, err := fmt.Sscanf(message, "unknown command %q", &typed); err == nil {
		cmd.SuggestionsMinimumDistance = maxTypoDistance
		if similar := cmd.SuggestionsFor(typed); len(similar) > 0 {
			return ErrorWithExitCode(ExitUsage, errors.New(message), "did you mean "+cmd.CommandPath()+" "+strings.Join(similar, " or ")+"?")
		}
	}

	next := usageText(cmd)
	isUnknownFlag := strings.Contains(message, "flag") && !strings.HasPrefix(message, "invalid argument")
	takesArguments := strings.Contains(cmd.Use, " ")
	if isUnknownFlag && takesArguments {
		next += `; arguments that begin with "-" go after "--"`
	}
	if _, err := fmt.Sscanf(message, "unknown flag: --%s", &typed); err == nil {
		var flagNames []string
		cmd.Flags().VisitAll(func(flag *pflag.Flag) {
			if flag.Usage != "" { // a flag without a description exists only to be refused
				flagNames = append(flagNames, flag.Name)
			}
		})
		if similar := ClosestNames(typed, flagNames, maxTypoDistance); len(similar) > 0 {
			next = "did you mean --" + strings.Join(similar, " or --") + "? " + next
		}
	}
	return ErrorWithExitCode(ExitUsage, errors.New(message), next)
}

// ClosestNames returns the names that are closest to a mistyped one: those that start with it, and
// those with the smallest edit distance, up to maxDistance.
func ClosestNames(typed string, names []string, maxDistance int) []string {
	// Cobra implements this only for command names, so present the names as commands.
	parent := &cobra.Command{}
	for _, name := range names {
		parent.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
	}

	for distance := 1; distance <= maxDistance; distance++ {
		parent.SuggestionsMinimumDistance = distance
		if similar := parent.SuggestionsFor(typed); len(similar) > 0 {
			return similar
		}
	}
	return nil
}
