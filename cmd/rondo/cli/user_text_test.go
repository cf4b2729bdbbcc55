package cli

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// shellWords returns the words that bash makes of a command line.
func shellWords(t *testing.T, line string) []string {
	t.Helper()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("needs bash")
	}
	out, err := exec.Command("bash", "-c", `printf '%s\0' `+line).Output()
	require.NoError(t, err, line)
	return strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
}

// piped runs a command for a script, and returns its output. It must succeed.
func piped(t *testing.T, f *fake, args ...string) string {
	t.Helper()
	stdout, stderr, code := rondo(t, f, "", args...)
	require.Equal(t, shell.ExitOK, code, "%q: %s", args, stderr)
	return stdout
}

func TestUsersTextStaysText(t *testing.T) {
	t.Parallel()
	f := &fake{url: cluster(t)}

	t.Run("suggested commands", func(t *testing.T) {
		for _, bucket := range []string{"carts", "-carts"} {
			for _, key := range []string{"New York", "ann$(echo ran)", "it's", "-o", "a\nb", "*"} {
				piped(t, f, "put", "--add-sibling", "--", bucket, key, "1")
				piped(t, f, "put", "--add-sibling", "--", bucket, key, "2")
				shown, _, _ := atTerminal(t, f, "", "get", "--", bucket, key)
				shown = strings.ReplaceAll(shown, "FILE", shell.QuoteWord(t.TempDir()+"/context"))
				commands := regexp.MustCompile(`(?m)^  rondo (.*)$`).FindAllStringSubmatch(shown, -1)
				require.Len(t, commands, 2, shown)
				for _, command := range commands {
					piped(t, f, shellWords(t, command[1])...)
				}
				assert.Equal(t, "MERGED", piped(t, f, "get", "--", bucket, key), shown)
			}
		}
	})

	t.Run("advice of the node", func(t *testing.T) {
		const field = "a$(echo ran) b"
		_, stderr, _ := rondo(t, f, "", "list", "unindexed", "--by", field)
		command := regexp.MustCompile(`\(rondo (.*)\) \(400`).FindStringSubmatch(stderr)
		require.NotNil(t, command, stderr)
		assert.Equal(t, []string{"buckets", "set", "BUCKET", "--index", field}, shellWords(t, command[1]))
	})

	t.Run("control characters", func(t *testing.T) {
		const key = "k\x1b[2J\u009b\u202e"
		const value = "v\x1b]0;title\a\u009b\u202e"
		piped(t, f, "put", "notes", key, value)
		for _, args := range [][]string{
			{"get", "notes", key},
			{"get", "notes", key, "-o", "raw"},
			{"get", "notes", key, "-o", "json"},
			{"get", "notes", key + "missing"},
			{"list", "notes", "-o", "raw"},
			{"list", "notes", "--values", "-o", "json"},
			{"list", "notes", "--by", key},
			{"watch", "notes", "--limit", "1", "-o", "json"},
			{"explain", "notes", key, "-o", "json"},
			{"export", "notes"},
		} {
			stdout, stderr, _ := atTerminal(t, f, "", args...)
			assert.NotEmpty(t, stdout+stderr, "%q", args)
			assert.NotRegexp(t, "\x1b\\[2J|[\a\u009b\u202e]", stdout+stderr, "%q", args)
		}
		assert.Equal(t, value, piped(t, f, "get", "notes", key))
		assert.Equal(t, key+"\n", piped(t, f, "list", "notes", "-o", "raw"))
	})

	t.Run("newline in a key", func(t *testing.T) {
		piped(t, f, "put", "lines", "mine\nyours", "1")
		assert.Equal(t, `"mine\nyours"`+"\n", piped(t, f, "list", "lines"))
		stdout, stderr, code := rondo(t, f, "", "list", "lines", "-o", "raw")
		assert.Equal(t, shell.ExitFailure, code)
		assert.Empty(t, stdout)
		assert.Contains(t, stderr, "contains a newline")
	})

	t.Run("digits", func(t *testing.T) {
		const numbers = `[12345678901234567890123,0.10000000000000000001,1.50]`
		piped(t, f, "buckets", "set", "exact", "--consistency", "linearizable")
		for _, args := range [][]string{
			{"txn", `[{"bucket":"exact","put":"k","value":{"a":` + numbers + `}}]`, "--return-value"},
			{"patch", "exact", "k", `{"n":{"$add":9007199254740993}}`, "--return-value"},
			{"get", "exact", "k", "-o", "table"},
			{"get", "exact", "k", "-o", "json"},
			{"list", "exact", "--values"},
			{"watch", "exact", "--limit", "1"},
			{"export", "exact"},
		} {
			assert.Contains(t, piped(t, f, args...), numbers, "%q", args)
		}
		assert.Contains(t, piped(t, f, "get", "exact", "k"), `"n":9007199254740993`)
	})
}
