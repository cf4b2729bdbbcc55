package humanize

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestShellQuoteSurvivesAShell(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("needs bash")
	}
	for _, text := range []string{"", "plain", "New York", "$(echo x)", "`echo x`", `it's`, `a\'b\`, "~", "*", "{a,b}", "a;b", "#", "a\nb", "\x1b[2J'", "\xff", "é\u202e"} {
		word := ShellQuote(text)
		assert.True(t, IsPrintable(word), "%q", word)
		out, err := exec.Command("bash", "-c", "printf '<%s>' "+word).Output()
		require.NoError(t, err, word)
		assert.Equal(t, "<"+text+">", string(out), word)
	}
}

func TestArguments(t *testing.T) {
	assert.Equal(t, "b", Arguments("", "b"))
	assert.Equal(t, "b 'a b' -o json", Arguments("-o json", "b", "a b"))
	assert.Equal(t, "-o json -- -b k", Arguments("-o json", "-b", "k"))
	assert.Equal(t, "-- -b", Arguments("", "-b"))
}

func TestQuoteTellsKeysApart(t *testing.T) {
	assert.NotEqual(t, Quote("a\nb"), Quote(`"a\nb"`))
}
