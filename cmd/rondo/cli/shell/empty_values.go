package shell

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// FlagsThatMayBeEmpty lists the flags for which "" is an ordinary value, or allows less than any
// other. Do not modify it.
var FlagsThatMayBeEmpty = []string{
	"value", "is", "cursor", "since", "group", "zone", "http-names", "cors-origins", "trusted-proxies",
}

// LastArgumentMayBeEmpty is the key of a cobra annotation for a command whose last argument is data.
const LastArgumentMayBeEmpty = "last-argument-may-be-empty"

// rejectEmptyValues returns an error if a flag or an argument is empty. Commands would take that
// for "not given", so that --prefix "$tenant" with an unset variable would select all keys.
func rejectEmptyValues(cmd *cobra.Command, args []string) error {
	var err error
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		if hasEmptyValue(flag) && !slices.Contains(FlagsThatMayBeEmpty, flag.Name) {
			err = fmt.Errorf("--%s is empty, perhaps because a variable is not set: give it a value, or omit it", flag.Name)
		}
	})
	if err != nil {
		return err
	}

	if _, isData := cmd.Annotations[LastArgumentMayBeEmpty]; isData {
		args = args[:len(args)-1]
	}
	if i := slices.Index(args, ""); i >= 0 {
		return fmt.Errorf("argument %d is empty, perhaps because a variable is not set", i+1)
	}
	return nil
}

func hasEmptyValue(flag *pflag.Flag) bool {
	if list, isList := flag.Value.(pflag.SliceValue); isList {
		values := list.GetSlice()
		return len(values) == 0 || slices.Contains(values, "")
	}
	if kind := flag.Value.Type(); kind == "func" || kind == "boolfunc" {
		return false // it keeps no value, so its function must reject ""
	}
	return flag.Value.String() == ""
}
