package shell

import (
	"bytes"
	"strings"
	"sync"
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

// The race detector fails this test if messages and progress do not share a lock.
func TestMessagesDuringProgress(t *testing.T) {
	const count = 100
	var out strings.Builder
	s := &Session{Stderr: &out, TerminalOverride: func(any) bool { return true }}
	live := s.NewLiveText(&out)
	var writers sync.WaitGroup
	for range count {
		writers.Go(func() { s.Logf("warning") })
		writers.Go(func() { assert.NoError(t, live.Draw("progress\n", "")) })
	}
	writers.Wait()
	assert.Equal(t, count, strings.Count(out.String(), "warning\n"))
	assert.NotContains(t, out.String(), "warning\n\x1b", "a redraw has erased a message")
}
