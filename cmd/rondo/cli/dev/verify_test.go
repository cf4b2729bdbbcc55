package dev

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	report "github.com/rondodb/rondo/cmd/rondo/cli/verify"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
)

// A verification that does not pass saves its history in a form that can be checked again.
func TestDevVerdictKeepsTheHistory(t *testing.T) {
	lost := []check.Op{
		{ID: 0, Client: "c1", Kind: check.Put, Key: "k", Value: "v", ContextIn: check.EmptyContext, Outcome: check.OK, ContextOut: "t", Invoke: 1, Return: 2},
		{ID: 1, Client: "c2", Kind: check.Read, Key: "k", Outcome: check.OK, Final: true, Strict: true, Invoke: 3, Return: 4},
	}
	for _, test := range []struct {
		ops  []check.Op
		code int
	}{{lost, shell.ExitFailure}, {lost[:1], shell.ExitUnavailable}} {
		dir := t.TempDir()
		var out strings.Builder
		if got := shell.ExitCode(reportVerdict(verify.CheckHistory(test.ops), dir, &out)); got != test.code {
			t.Errorf("exit code %d, want %d:\n%s", got, test.code, out.String())
		}
		file := filepath.Join(dir, "history.jsonl")
		assert.Contains(t, out.String(), "check it again with: rondo verify --check "+file)
		s := &shell.Session{Stdout: io.Discard, Stderr: io.Discard}
		if got := s.Run(t.Context(), report.New(s), []string{"--check", file}); got != test.code {
			t.Errorf("judged again: exit code %d, want %d", got, test.code)
		}
	}
}
