package cli

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// Between commands, the context file contains exactly one token, and no temporary file is left.
func TestContextFileIsReplacedWhole(t *testing.T) {
	f := newFake(t)
	dir := t.TempDir()
	file := filepath.Join(dir, "k.ctx")
	var seen atomic.Pointer[string]
	f.refuse = func(r *http.Request) (int, string) {
		s := r.Header.Get("Rondo-Context")
		seen.Store(&s)
		return 0, ""
	}
	rondo(t, f, "", "get", "b", "k", "--context-file", file)
	previous := client.NoContext
	for i := range 3 {
		_, stderr, code := rondo(t, f, "", "put", "b", "k", fmt.Sprint(i), "--context-file", file)
		require.Equal(t, shell.ExitOK, code, stderr)
		if *seen.Load() != previous {
			t.Errorf("got context %q sent, want %q", *seen.Load(), previous)
		}
		b, err := os.ReadFile(file)
		require.NoError(t, err)
		previous = strings.TrimSuffix(string(b), "\n")
		ids, ok := covers("b", "k", previous)
		assert.True(t, ok, "invalid context %q", b)
		assert.Len(t, ids, i+1, "versions that %q covers", b)
	}
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	assert.Len(t, left, 1)
	_, _, code := rondo(t, f, "", "put", "b", "k", "x", "--context-file", file, "--add-sibling")
	assert.Equal(t, shell.ExitOK, code, "--add-sibling")
	assert.Equal(t, client.NoContext, *seen.Load(), "--add-sibling")
}

// An empty context file means that the preceding read failed, so a write must not proceed as a
// blind write. A read accepts it, because mktemp creates such files.
func TestEmptyContextFile(t *testing.T) {
	f := newFake(t)
	file := filepath.Join(t.TempDir(), "k.ctx")
	for _, test := range []struct {
		args string
		want int
	}{
		{"put b k 1", shell.ExitUsage},
		{"patch b k {}", shell.ExitUsage},
		{"delete b k", shell.ExitUsage},
		{"put b k 1 --add-sibling", shell.ExitOK},
		{"get b k", shell.ExitOK},
	} {
		require.NoError(t, os.WriteFile(file, nil, 0o644))
		args := append(strings.Fields(test.args), "--context-file", file)
		_, stderr, code := rondo(t, f, "", args...)
		refused := strings.Contains(stderr, "is empty")
		assert.Equal(t, test.want, code, "%s: %s", test.args, stderr)
		assert.Equal(t, code == shell.ExitUsage, refused, "%s: whether it refuses the empty file: %s", test.args, stderr)
		b, err := os.ReadFile(file)
		require.NoError(t, err, test.args)
		if code == shell.ExitOK {
			assert.NotEmpty(t, string(b), test.args)
		} else {
			assert.Empty(t, string(b), test.args)
		}
	}
}

// A write with the context of a missing key replaces nothing, so concurrent writes survive.
func TestContextOfMissingKey(t *testing.T) {
	f := newFake(t)
	file := filepath.Join(t.TempDir(), "k.ctx")
	for _, step := range []struct {
		args string
		want int
	}{
		{"get b k --context-file " + file, shell.ExitNotFound},
		{"get b k --context-file " + file, shell.ExitNotFound},
		{"put b k theirs", shell.ExitOK},
		{"put b k mine --context-file " + file, shell.ExitOK},
		{"get b other --context-file " + file + ".other", shell.ExitNotFound},
		{"patch b other {} --context-file " + file + ".other", shell.ExitOK},
	} {
		if _, stderr, code := rondo(t, f, "", strings.Fields(step.args)...); code != step.want {
			t.Fatalf("%s: got exit %d, want %d:\n%s", step.args, code, step.want, stderr)
		}
	}
	if got := len(f.keys["b"]["k"].versions); got != 2 {
		t.Errorf("got %d versions, want that of each", got)
	}
}

// lateContext is a value that comes from "rondo get" through a pipe: the context file is there only
// just before it.
type lateContext struct {
	io.Reader
	file, context string
}

func (r lateContext) Read(b []byte) (int, error) {
	if err := os.WriteFile(r.file, []byte(r.context), 0o644); err != nil {
		return 0, err
	}
	return r.Reader.Read(b)
}

func TestContextThatComesWithTheValue(t *testing.T) {
	f := newFake(t)
	file := filepath.Join(t.TempDir(), "k.ctx")
	var sent atomic.Value
	f.refuse = func(r *http.Request) (int, string) {
		sent.Store(r.Header.Get("Rondo-Context"))
		return 0, ""
	}
	for _, command := range []string{"put", "patch"} {
		var errs strings.Builder
		s := &shell.Session{
			Stdin:  lateContext{strings.NewReader("{}"), file, f.token("b", "k", []int{7})},
			Stdout: io.Discard, Stderr: &errs, Env: f.env,
		}
		s.Run(t.Context(), newRootCommand(s), []string{command, "b", "k", "--context-file", file})
		if got, want := sent.Load(), f.token("b", "k", []int{7}); got != want {
			t.Errorf("%s: got context %q sent, want %q:\n%s", command, got, want, &errs)
		}
		require.NoError(t, os.Remove(file))
	}
}
