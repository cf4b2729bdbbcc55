//go:build unix

package e2e

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/inspect"
)

// devSession is a run of "rondo dev" in a process of its own.
type devSession struct {
	t     *testing.T
	cmd   *exec.Cmd
	lines chan string
	text  strings.Builder // its output, as far as it has been read
	data  string          // its temporary directory
}

// startDev runs "rondo dev" with these arguments, and returns when the nodes run.
func startDev(t *testing.T, args ...string) *devSession {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	t.Cleanup(cancel)
	return startDevCommand(t, exec.CommandContext(ctx, binary, append([]string{"dev", "--port", "0"}, args...)...))
}

// startDevCommand is startDev for any command that runs "rondo dev". The command may compile it first.
func startDevCommand(t *testing.T, cmd *exec.Cmd) *devSession {
	t.Helper()
	s := &devSession{t: t, cmd: cmd, lines: make(chan string, 1000)}
	s.cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
	out, err := s.cmd.StdoutPipe()
	require.NoError(t, err)
	s.cmd.Stderr = s.cmd.Stdout
	require.NoError(t, s.cmd.Start())
	go func() {
		defer close(s.lines)
		for in := bufio.NewScanner(out); in.Scan(); {
			s.lines <- in.Text()
		}
	}()
	s.data = s.untilWithin(5*time.Minute, `^Rondo is ready: .* Data and logs: (\S+)$`)[1]
	return s
}

// until reads lines until one matches the pattern, and returns the submatches.
func (s *devSession) until(pattern string) []string {
	s.t.Helper()
	return s.untilWithin(30*time.Second, pattern)
}

func (s *devSession) untilWithin(timeout time.Duration, pattern string) []string {
	s.t.Helper()
	want := regexp.MustCompile(pattern)
	limit := time.After(timeout)
	for {
		select {
		case line, more := <-s.lines:
			if !more {
				s.t.Fatalf("it ended without a line %s:\n%s", pattern, s.text.String())
			}
			s.text.WriteString(line + "\n")
			if parts := want.FindStringSubmatch(line); parts != nil {
				return parts
			}
		case <-limit:
			s.t.Fatalf("no line %s in %v:\n%s", pattern, timeout, s.text.String())
		}
	}
}

// interrupt simulates Ctrl-C.
func (s *devSession) interrupt() {
	require.NoError(s.t, s.cmd.Process.Signal(os.Interrupt))
}

// end waits for the process to exit and reads the remaining output. It checks that no node is left
// running, and that the data directory remains only if wantData is set.
func (s *devSession) end(wantCode int, wantData bool) {
	s.t.Helper()
	for line := range s.lines {
		s.text.WriteString(line + "\n")
	}
	assert.NoError(s.t, inspect.NoSecrets([]byte(s.text.String())), "what it printed")
	err := s.cmd.Wait()
	if got := s.cmd.ProcessState.ExitCode(); got != wantCode {
		s.t.Errorf("exit code %d (%v), want %d:\n%s", got, err, wantCode, s.text.String())
	}
	if _, err := os.Stat(s.data); (err == nil) != wantData {
		s.t.Errorf("the folder %s at the end: %v, want it kept: %v", s.data, err, wantData)
	}
	if left := processesWith(s.t, s.data); len(left) > 0 {
		s.t.Errorf("running processes: got %v, want none", left)
	}
}

// processesWith lists the processes whose command line contains text. It returns nothing on systems
// without /proc.
func processesWith(t *testing.T, text string) (found []int) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		t.Logf("not checked for processes left behind: %v", err)
		return nil
	}
	for _, e := range entries {
		line, err := os.ReadFile("/proc/" + e.Name() + "/cmdline")
		if err == nil && strings.Contains(string(line), text) { // on an error, the entry is not a process or the process has exited
			pid, err := strconv.Atoi(e.Name())
			if err != nil {
				continue // self
			}
			found = append(found, pid)
		}
	}
	return found
}

// readAddresses reads the startup message, and returns the URLs of the nodes and of the console.
func (s *devSession) readAddresses() (nodes []string, console string) {
	s.t.Helper()
	for range 3 {
		nodes = append(nodes, s.until(`^  n\d +(http://\S+)$`)[1])
	}
	return nodes, s.until(`with fault injection: (http://\S+)$`)[1]
}
