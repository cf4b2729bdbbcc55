package shell

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/api"
)

// AllowDaysInDurationFlags makes all duration flags of a command and its subcommands accept days
// and weeks.
func AllowDaysInDurationFlags(cmd *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		if f.Value.Type() != "duration" {
			return
		}
		f.Value = daysDurationFlag{f.Value}
		if f.DefValue == "0s" {
			f.DefValue = "0" // otherwise the help would print "(default 0s)"
		}
	}
	cmd.Flags().VisitAll(wrap)
	cmd.PersistentFlags().VisitAll(wrap)
	for _, sub := range cmd.Commands() {
		AllowDaysInDurationFlags(sub)
	}
}

// daysDurationFlag is a duration flag that accepts days and weeks.
type daysDurationFlag struct{ pflag.Value }

func (v daysDurationFlag) Set(text string) error {
	duration, err := api.ParseDuration(text)
	if err != nil {
		return err
	}
	return v.Value.Set(duration.String())
}
