package examples

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
)

// The other tests run the blocks as bash scripts. Pasted into an interactive bash or zsh, a page must
// call the same programs with the same arguments, and leave the shell open.
func TestPagesCanBePasted(t *testing.T) {
	scripts := commandsByPage(t)
	delete(scripts, "docs/guides/testing.md") // its block is a file to save
	for page, commands := range scripts {
		t.Run(page, func(t *testing.T) {
			if !slices.Contains(pages, page) {
				effort.Require(t, effort.Full)
			}
			want := callsOfScript(t, commands)
			assert.Contains(t, want, lastCall, "the page closes the shell")
			assert.Equal(t, want, callsWhenPasted(t, interactiveBash, commands), "in bash")
			assert.Equal(t, want, callsWhenPasted(t, interactiveZsh, commands), "in zsh")
		})
	}
}

func TestPastingFindsMistakes(t *testing.T) {
	for _, mistake := range []struct {
		shell    []string
		commands string
	}{
		{interactiveZsh, "curl host # a comment"},
		{interactiveZsh, "curl host/key?r=1"},
		{interactiveZsh, "curl -d [1]"},
		{interactiveZsh, "curl =word"},
		{interactiveZsh, "flags=$(cat flags); curl $flags"},
		{interactiveZsh, `curl -d "Hi!there"`},
		{interactiveBash, `curl -d "Hi!there"`},
		{interactiveZsh, "docker compose exec -T n1 rondo status"},
		{interactiveBash, "docker compose exec -T n1 rondo status"},
	} {
		commands := mistake.commands + "\n"
		assert.NotEqual(t, callsOfScript(t, commands), callsWhenPasted(t, mistake.shell, commands), commands)
	}
	for _, commands := range []string{"exit\n", "set -e\n"} {
		assert.NotContains(t, callsOfScript(t, commands), lastCall, commands)
	}
}

// These shells skip the user's configuration. zsh's line editor needs a terminal, so it is off.
var (
	interactiveBash = []string{"bash", "--norc", "-i"}
	interactiveZsh  = []string{"zsh", "-f", "+o", "zle", "-i"}
)

// prologue replaces every program by a function that records its arguments and succeeds. The function
// prints two words, so that word splitting shows, and it reads its input where the real program does.
// Where a page calculates with the output or waits for a failure, it gets that instead. The ssh of
// the rolling restart is the last command of its block, so there is nothing for it to read.
// The hook for unknown commands needs bash 4, which macOS lacks.
const prologue = `PATH=/nonexistent
service=n2
record() {
  call=$(printf '<%s>' "$@")
  printf '%s\n' "$call" >> "$HOME/calls"
  case "$*" in
    "ssh n"?" systemctl restart rondo") ;;
    "docker compose exec "* | "docker compose run "* | "ssh "*) while read -r line; do :; done ;;
    "date +%s" | 'sed -n s/.*"version"'*) echo 1; return ;;
    "grep different cluster secrets") return 1 ;;
  esac
  echo two words
}
cd() { record cd "$@"; }
./reload() { record reload "$@"; }
kill() { record kill "$@"; }
command_not_found_handle() { record "$@"; }
command_not_found_handler() { record "$@"; }
`

// epilogue makes lastCall, unless the shell has exited, or exits when a command fails.
const (
	epilogue = "false\nstill-open\n"
	lastCall = "<still-open>"
)

func callsOfScript(t *testing.T, commands string) []string {
	t.Helper()
	calls, stderr := recordCalls(t, []string{"bash", "--norc", "-c", prologue + commands + epilogue}, "")
	require.Empty(t, stderr, "if a redirection needs a file, create it in recordCalls")
	return calls
}

func callsWhenPasted(t *testing.T, shell []string, commands string) []string {
	t.Helper()
	calls, _ := recordCalls(t, shell, prologue+commands+epilogue) // the prompts go to stderr
	return calls
}

// recordCalls runs a shell in a new home directory. It sorts the calls, because those of a pipeline have
// no order.
func recordCalls(t *testing.T, shell []string, input string) (calls []string, stderr string) {
	t.Helper()
	if _, err := exec.LookPath(shell[0]); err != nil {
		effort.Missing(t, shell[0]+" is not installed")
	}
	home := t.TempDir()
	for _, name := range []string{".secrets/nodes", "access", "shop"} {
		require.NoError(t, os.MkdirAll(filepath.Join(home, name), 0o700))
	}
	for _, name := range []string{"calls", "carts.ndjson", "rondo-backups.tar"} {
		require.NoError(t, os.WriteFile(filepath.Join(home, name), nil, 0o600))
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var messages strings.Builder
	cmd := exec.CommandContext(ctx, shell[0], shell[1:]...)
	cmd.Dir = home
	cmd.Env = []string{"HOME=" + home}
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = &messages
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // or the shell would take over the test's terminal
	err := cmd.Run()
	require.NoError(t, ctx.Err(), "%s did not end: %s", shell[0], messages.String())
	if err != nil {
		require.ErrorAs(t, err, new(*exec.ExitError)) // the calls show that the shell ended early
	}

	recorded, err := os.ReadFile(filepath.Join(home, "calls"))
	require.NoError(t, err)
	calls = strings.Split(strings.ReplaceAll(string(recorded), home, "~"), "\n")
	slices.Sort(calls)
	return calls, messages.String()
}
