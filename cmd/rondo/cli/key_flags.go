package cli

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/ring"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// keyFlags are the flags of the commands on one key.
type keyFlags struct {
	given       *pflag.FlagSet
	options     *client.Options
	writes      bool
	ttl         string
	contextFile string
	fresh       bool // the context file only takes the new context
	receipt     bool
	base64      bool
}

func (f *keyFlags) addTo(cmd *cobra.Command, writes bool) {
	flags := cmd.Flags()
	flags.SortFlags, f.given, f.writes = false, flags, writes
	flags.StringVar(&f.contextFile, "context-file", "", "`FILE` with the causal context of the key: its context is sent, and replaced by the new one")
	flags.BoolVar(&f.receipt, "receipt", false, "print on standard error what each replica did")
	flags.BoolVar(&f.base64, "key-base64", false, "KEY is base64, for keys that hold any bytes")
	f.options = shell.AddReplicaFlags(flags, !writes, writes)
}

func (f *keyFlags) addToWrite(s *shell.Session, cmd *cobra.Command) {
	f.addTo(cmd, true)
	cmd.Flags().BoolVar(&f.options.IfAbsent, "if-absent", false, "write only if the key does not exist; in linearizable buckets")
	cmd.Flags().StringVar(&f.options.IfMatch, "if-match", "", "write only if the key still has this `REVISION`, which -o raw prints; in linearizable buckets")
	cmd.Flags().BoolVar(&f.options.Once, "once", false, "repeat the change until it is answered: it counts once; in linearizable buckets")
	s.AddOutput(cmd.Flags(), "table (a sentence)", "json (the node's answer)",
		"raw (the new context)")
}

// takesKey sets the action of a command on BUCKET KEY. It also accepts BUCKET/KEY, as in answers
// and URLs, because no bucket name has a slash.
func takesKey(cmd *cobra.Command, action func(*cobra.Command, []string) error) {
	split := func(args []string) []string {
		if len(args) > 0 {
			if bucket, key, ok := strings.Cut(args[0], "/"); ok {
				return append([]string{bucket, key}, args[1:]...)
			}
		}
		return args
	}
	check := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error { return check(cmd, split(args)) }
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return action(cmd, split(args)) }
}

// key returns the bytes that KEY stands for.
func (f *keyFlags) key(arg string) (string, error) {
	if !f.base64 {
		return arg, nil
	}
	b, err := api.DecodeBase64(arg)
	if err != nil {
		return "", shell.UsageError(fmt.Errorf("--key-base64: %w", err))
	}
	return string(b), nil
}

// request returns the key for KEY, and the options of the request but for the context.
func (f *keyFlags) request(arg string) (key string, o client.Options, err error) {
	key, err = f.key(arg)
	if err != nil {
		return "", o, err
	}
	o = *f.options
	o.FullReceipt = f.receipt
	// a script goes on although somebody else was first: it would write without a condition
	if o.IfMatch == "" && f.given.Changed("if-match") {
		return "", o, shell.UsageError(errors.New("--if-match: the revision is empty: did the command that should have printed it fail?"))
	}
	if f.ttl != "" {
		o.TTL, err = shell.ParseDuration(f.ttl)
		if err != nil {
			return "", o, shell.UsageError(fmt.Errorf("--ttl: %w", err))
		}
		o.TTL = cmp.Or(o.TTL, -1) // forever
	}
	return key, o, nil
}

// keep saves the new context in the context file, if there is one.
func (f *keyFlags) keep(token string) error {
	if f.contextFile == "" || token == "" {
		return nil
	}
	return shell.Replace(f.contextFile, func(w io.Writer) error {
		_, err := io.WriteString(w, token+"\n")
		return err
	})
}

// context returns what the context file has. If it does not exist yet, there is no context. Its
// folder must exist, or the new context could not be saved.
//
// In "rondo get … | rondo put … -", get writes the file before the value: read it after that.
func (f *keyFlags) context() (string, error) {
	if f.contextFile == "" {
		return "", nil
	}
	b, err := os.ReadFile(f.contextFile)
	missing := errors.Is(err, os.ErrNotExist)
	if missing {
		_, err = os.Stat(filepath.Dir(f.contextFile))
	}
	if err != nil {
		return "", shell.UsageError(fmt.Errorf("read context file: %w", err))
	}
	token := strings.TrimSpace(string(b))
	if len(token) > 4096 || strings.ContainsAny(token, " \t\r\n") {
		return "", shell.UsageError(fmt.Errorf("%s is not a context file: it should hold one token and nothing else", f.contextFile))
	}
	// a script goes on although the file was not filled: it would replace what nobody has seen
	if token == "" && !missing && f.writes && !f.fresh {
		return "", shell.Fail(shell.ExitUsage, fmt.Errorf("%s is empty: did the command that should have filled it fail?", f.contextFile), "get the key with the same --context-file, or remove the file to replace whatever is there")
	}
	return token, nil
}

// readValue returns the value that an argument of put stands for: the argument itself, standard
// input for "-", or a file for "@file".
func readValue(s *shell.Session, args []string) ([]byte, error) {
	const most = 64 << 20 // more than any node accepts
	var in io.Reader
	arg := "-"
	if len(args) > 0 {
		arg = args[0]
	}
	if path, ok := strings.CutPrefix(arg, "@"); ok {
		file, err := os.Open(path)
		if err != nil {
			return nil, shell.UsageError(fmt.Errorf("read value: %w", err))
		}
		defer file.Close() // it is only read
		in = file
	} else if arg != "-" {
		return []byte(arg), nil
	} else {
		in = s.Input("the value")
	}
	b, err := io.ReadAll(io.LimitReader(in, most+1))
	if err != nil {
		return nil, fmt.Errorf("read value: %w", err)
	}
	// a script forgot the value, or the program that should write it failed
	if len(b) == 0 && len(args) == 0 {
		return nil, shell.UsageError(errors.New("there is no value, and standard input is empty: for an empty value, write ''"))
	}
	if len(b) > most {
		return nil,
			shell.UsageError(fmt.Errorf("the value has more than %s", shell.Bytes(most)))
	}
	return b, nil
}

// printReceipt prints on standard error what an answer is based on.
func printReceipt(s *shell.Session, r api.Receipt) {
	what := fmt.Sprintf("%d of %d replicas replied (%d required), agreed: %t, repaired: %d",
		r.Replied, r.N, r.Required, r.Agreed, r.Repaired)
	if r.Replied == 0 {
		what = fmt.Sprintf("%d of %d replicas acknowledged (%d required), %d synced to disk",
			r.Acked, r.N, r.Required, r.Durable)
	}
	s.Note("receipt: %s; stand-ins: %d; ring %d; coordinator %s", what, r.Standins, r.Ring,
		coordinatorText(r))
	table := shell.NewTable("NODE", "ZONE", "ROLE", "MS", "RESULT")
	if slices.ContainsFunc(r.Replicas, func(p api.ReplicaReceipt) bool { return isNamed(p.Region) }) {
		table.AddRegions()
	}
	for _, p := range r.Replicas {
		state := "no answer"
		switch {
		case p.Error != "":
			state = p.Error
		case p.OK && p.Durable:
			state = "ok, synced"
		case p.OK:
			state = "ok"
		}
		table.RegionRow(p.Region, p.Node, p.Zone, p.Role, fmt.Sprintf("%.2f", p.MS), state)
	}
	if text := table.String(); text != "" {
		s.Note("%s", strings.TrimRight(shell.Layout(text, shell.Width(s.Stderr)), "\n"))
	}
}

// coordinatorText names the coordinator of a request, with its region.
func coordinatorText(r api.Receipt) string {
	if !isNamed(r.Region) {
		return r.Coordinator
	}
	return r.Coordinator + " in region " + r.Region
}

// isNamed reports whether an operator has named a region. A receipt does not say how many regions
// there are, but a cluster that uses none has only the default one.
func isNamed(region string) bool { return region != "" && region != ring.DefaultRegion }

// keyText returns a key as an argument for commands, with --key-base64 if it cannot be typed.
func keyText(key string) string {
	if shell.Quote(key) == key {
		return key
	}
	return "--key-base64 " + base64.StdEncoding.EncodeToString([]byte(key))
}
