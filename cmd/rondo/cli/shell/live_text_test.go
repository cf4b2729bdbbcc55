package shell

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Prose is wrapped and tables are truncated, because an overlong line would break the line count.
func TestLiveTextFitsTheTerminal(t *testing.T) {
	var out bytes.Buffer
	v := &LiveText{w: &out, terminal: true, width: func() int { return 40 }}
	table := NewTable("NODE", "STATE", "FILLED", "RECEIVED")
	table.AddRow("n4", "joining", strings.Repeat("#", 30), "553.0 MiB of 1.2 GiB")
	text := "Ring 8, transferring for 12s: n4 joins; 44 % of 1.2 GiB moved, about 23s left.\n\n"
	require.NoError(t, v.Draw(text+table.String(), ""))
	assert.Contains(t, out.String(), "44 %")
	assert.Contains(t, out.String(), "23s left.\n")
	for l := range strings.Lines(out.String()) {
		assert.Less(t, len([]rune(strings.TrimSuffix(l, "\n"))), 40, "width of %q", l)
	}
	if got := strings.Count(out.String(), "\n"); got != v.drawnLines {
		t.Errorf("%d lines, counted as %d", got, v.drawnLines)
	}
}
