package shell

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// YesHelp describes the flag --yes of the commands that ask for confirmation.
const YesHelp = "do not ask for confirmation; required if input or output is not a terminal"

// AddWaitTimeoutFlag adds --timeout to a command that waits. It shadows the global flag, which
// limits single requests. The result is valid once the command runs; 0 means no timeout.
func AddWaitTimeoutFlag(flags *pflag.FlagSet) *time.Duration {
	var timeout time.Duration
	flags.Func("timeout", "maximum `TIME` to wait, such as 10m (default: no limit)", func(text string) error {
		var err error
		timeout, err = api.ParseDuration(text)
		if err != nil {
			return err
		}
		if timeout < 0 {
			return errors.New("must not be negative")
		}
		return nil
	})
	return &timeout
}

// AddRefusedFlag adds a hidden flag that always fails with err, which should say what to do instead.
// takesValue is false for a boolean flag.
func AddRefusedFlag(flags *pflag.FlagSet, name string, takesValue bool, err error) {
	refuse := func(string) error { return err }
	if takesValue {
		flags.Func(name, "", refuse)
	} else {
		flags.BoolFunc(name, "", refuse)
	}
	flags.Lookup(name).Hidden = true
}

// RequirePositive returns a usage error if one of the named flags was set to zero or less. The
// configurations that these flags fill would take 0 for "use the default".
func RequirePositive(flags *pflag.FlagSet, names ...string) error {
	for _, name := range names {
		value := flags.Lookup(name).Value.String()
		isPositive := value != "0" && value != "0s" && !strings.HasPrefix(value, "-")
		if flags.Changed(name) && !isPositive {
			return UsageError(fmt.Errorf("--%s %s: must be more than 0", name, value))
		}
	}
	return nil
}

// RequestKinds is the set of request kinds that a command sends.
type RequestKinds int

// The kinds of requests. Combine them with |.
const (
	Reads RequestKinds = 1 << iota
	Writes
)

// AddConsistencyFlags adds --consistency and --sloppy, and those of --r, --w and --dw that apply to
// the command's requests. The result is valid once the command runs.
func AddConsistencyFlags(flags *pflag.FlagSet, requests RequestKinds) *client.Options {
	options := &client.Options{}
	reads := requests&Reads != 0
	writes := requests&Writes != 0
	if reads {
		flags.StringVar(&options.R, "r", "", "`COUNT` of replicas that must respond to a read: 1 to n, one, local, quorum, each or all")
	}
	if writes {
		flags.StringVar(&options.W, "w", "", "`COUNT` of replicas that must acknowledge a write: 1 to n, one, local, quorum, each or all")
		flags.StringVar(&options.DW, "dw", "", "`COUNT` of replicas that must sync a write to disk: 0 to w, one, local, quorum, each or all")
	}

	// --r and --w take precedence over --consistency, in whichever order they are given.
	flags.Func("consistency", "consistency `LEVEL` for r and w: one, local, quorum, each or all (default: the bucket's)", func(level string) error {
		if level == "" {
			return errors.New("use one, local, quorum, each or all")
		}
		if reads {
			options.R = cmp.Or(options.R, level)
		}
		if writes {
			options.W = cmp.Or(options.W, level)
		}
		return nil
	})
	flags.BoolFunc("sloppy", "use a sloppy quorum, in which fallback replicas count for owners that are down; --sloppy=false counts only owners (default: the bucket's)", func(text string) error {
		sloppy, err := strconv.ParseBool(text)
		options.Sloppy = &sloppy
		return err
	})
	return options
}

// FlagGroupAnnotation is the key of a flag annotation whose only value is the title of the flag's group.
const FlagGroupAnnotation = "group"

// FlagGroup is a section of a list of flags.
type FlagGroup struct {
	Title string
	Flags *pflag.FlagSet
}

// GroupFlags splits flags by their FlagGroupAnnotation, and keeps their order. The flags without one
// form the last group, "Other".
func GroupFlags(flags *pflag.FlagSet) []FlagGroup {
	var groups []FlagGroup
	other := &pflag.FlagSet{}
	flags.VisitAll(func(flag *pflag.Flag) {
		annotation, hasGroup := flag.Annotations[FlagGroupAnnotation]
		if !hasGroup {
			other.AddFlag(flag)
			return
		}
		i := slices.IndexFunc(groups, func(group FlagGroup) bool { return group.Title == annotation[0] })
		if i < 0 {
			i = len(groups)
			groups = append(groups, FlagGroup{Title: annotation[0], Flags: &pflag.FlagSet{}})
		}
		groups[i].Flags.AddFlag(flag)
	})
	return append(groups, FlagGroup{Title: "Other", Flags: other})
}

// FlagDoc describes a flag for the manual pages and the reference pages.
type FlagDoc struct {
	Syntax  string // such as "-o, --output FILE"
	Usage   string
	Default string // "" if it is the zero value
}

// DescribeFlags returns the flags that --help lists, in the same order.
func DescribeFlags(flags *pflag.FlagSet) []FlagDoc {
	var docs []FlagDoc
	flags.VisitAll(func(flag *pflag.Flag) {
		if flag.Hidden {
			return
		}
		placeholder, usage := pflag.UnquoteUsage(flag)
		doc := FlagDoc{Syntax: strings.TrimSpace("--" + flag.Name + " " + strings.ToUpper(placeholder)), Usage: usage}
		if flag.Shorthand != "" {
			doc.Syntax = "-" + flag.Shorthand + ", " + doc.Syntax
		}
		if !slices.Contains([]string{"0", "0s", "false", "[]"}, flag.DefValue) {
			doc.Default = flag.DefValue
		}
		docs = append(docs, doc)
	})
	return docs
}
