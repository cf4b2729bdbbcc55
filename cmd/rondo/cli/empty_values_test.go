package cli

import (
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// reachesAction reports whether a command line gets as far as the command's action, which it
// replaces.
func reachesAction(t *testing.T, path []string, args ...string) bool {
	t.Helper()
	s := &shell.Session{Stdout: io.Discard, Stderr: io.Discard, Env: func(string) (string, bool) { return "", false }}
	root := newRootCommand(s)
	cmd, _, err := root.Find(path)
	require.NoError(t, err)
	reached := false
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(*cobra.Command, []string) error {
		reached = true
		return nil
	}
	s.Run(t.Context(), root, slices.Concat(path, args))
	return reached
}

func TestEmptyFlagsAndArgumentsAreRejected(t *testing.T) {
	for pending := Commands().Commands(); len(pending) > 0; pending = pending[1:] {
		cmd := pending[0]
		pending = append(pending, cmd.Commands()...)
		path := strings.Fields(cmd.CommandPath())[1:]
		check := func(want bool, args ...string) {
			if got := reachesAction(t, path, args...); got != want {
				t.Errorf("%s %q: the command runs: got %v, want %v", cmd.CommandPath(), args, got, want)
			}
		}
		checkFlag := func(flag *pflag.Flag) {
			check(slices.Contains(shell.FlagsThatMayBeEmpty, flag.Name), "x", "--"+flag.Name+"=")
		}

		check(true, "x")
		check(false, "", "x")
		check(cmd.Name() == "put", "x", "")
		cmd.LocalFlags().VisitAll(checkFlag)
		if cmd.Name() == "empty" { // one command is enough for the global flags
			cmd.InheritedFlags().VisitAll(checkFlag)
		}
	}
}

func TestMistypedWritesAreRejected(t *testing.T) {
	f := newFake(t)
	for _, args := range [][]string{
		{"put", "b", "k", "1", "--context-file", filepath.Join(t.TempDir(), "misspelled.ctx")},
		{"put", "b", "k", "1", "--ttl=-5s"},
		{"empty", "b", "--prefix", "", "--yes"},
	} {
		if _, stderr, code := rondo(t, f, "", args...); code != shell.ExitUsage {
			t.Errorf("%q: got exit %d, want %d:\n%s", args, code, shell.ExitUsage, stderr)
		}
	}
}
