//go:build system && unix

package e2e

import (
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/effort"
)

// A cluster without chaos runs until its terminal is closed. If it kept running, it would hold the
// ports for no visible reason.
func TestDev(t *testing.T) {
	t.Parallel()
	// Under nohup, the cluster would otherwise inherit the ignored signal.
	heard := make(chan os.Signal, 1)
	signal.Notify(heard, syscall.SIGHUP)
	defer signal.Stop(heard)
	s := startDev(t)
	s.until(`^Ctrl-C stops it\.$`)
	require.NoError(t, s.cmd.Process.Signal(syscall.SIGHUP))
	s.end(shell.ExitOK, false)
}

// Faults are printed as they happen, with the state of all nodes. The first Ctrl-C drains all
// running nodes, faulty or not, and removes the directory.
func TestDevChaos(t *testing.T) {
	t.Parallel()
	s := startDev(t, "--chaos", "--every", "800ms", "--seed", "1")
	s.until(`^  n3 +http://127\.[\d.]+:\d+$`)
	s.until(`^Fault injection: gentle, a fault about every 800ms \(--seed 1\)\.`)
	s.until(`^  rondo verify --node http://127\.[\d.]+:\d+,http://127\.[\d.]+:\d+,` +
		`http://127\.[\d.]+:\d+$`)
	if got := len(processesWith(t, s.data)); got != 3 && got != 0 {
		t.Errorf("%d processes run, want 3", got)
	}
	for range 3 {
		node := s.until(
			`^\d\d:\d\d:\d\d  (n[123])(: kill -9, restart|: frozen \(SIGSTOP\) for|: SIGTERM, restart).* \d\.\d s +n1 .  ?.*n2 .*n3 .`)[1]
		s.until(`^\d\d:\d\d:\d\d  ` + node + ` is back after \d\.\d s +n1 ●  n2 ●  n3 ●$`)
	}
	s.until(`○`) // something is broken now
	s.interrupt()
	s.end(shell.ExitOK, false)
	if !strings.HasSuffix(s.text.String(), "Stopping.\n") {
		t.Errorf("output: want the last line Stopping., got:\n%s", s.text.String())
	}
}

// A second Ctrl-C does not wait for nodes that are slow to stop.
func TestDevChaosKillsAtTheSecondInterrupt(t *testing.T) {
	t.Parallel()
	s := startDev(t, "--chaos=harsh", "--every", "1h", "--seed", "1")
	s.until(`^  rondo verify `)
	pids := processesWith(t, s.data)
	if len(pids) == 0 {
		effort.Missing(t, "needs /proc")
	}
	for _, pid := range pids { // a paused node cannot drain
		require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	}
	s.interrupt()
	s.until(`^Stopping\.$`)
	s.interrupt()
	s.until(`^error: interrupted: the nodes were killed$`)
	s.end(shell.ExitFailure, false)
}

// If a node exits unexpectedly, the command fails with the end of its log when the next fault is
// due, and keeps its data.
func TestDevChaosReportsUnexpectedExit(t *testing.T) {
	t.Parallel()
	s := startDev(t, "--chaos", "--every", "5s", "--seed", "1", "-v")
	s.until(`^  rondo verify `)
	pids := processesWith(t, s.data)
	if len(pids) == 0 {
		effort.Missing(t, "needs /proc")
	}
	require.NoError(t, syscall.Kill(pids[0], syscall.SIGKILL))
	s.until(`^Data and logs are kept in ` + regexp.QuoteMeta(s.data) + `$`)
	// The cluster may just be waiting for all nodes to see each other.
	s.until(`^error: (.*: )?n[123] (ended unexpectedly(; its last output:)?|` +
		`has ended before it was ready; its last output:)$`)
	s.until(`level=INFO`)
	s.end(shell.ExitFailure, true)
}

// One command starts the cluster, injects faults under load, heals it and prints the verdict.
func TestDevVerify(t *testing.T) {
	t.Parallel()
	s := startDev(t, "--verify", "--duration", "4s", "--every", "1s", "--seed", "1")
	s.until(`^Fault injection: gentle, .* Clients read and write for 4s; then the history is checked\.$`)
	s.until(`^ +\d+s  n[123](: kill -9|: frozen|: SIGTERM)`)
	s.until(`^ +\d+s  no more faults: `)
	s.until(`^PASS: no violations in [\d,]+ operations\.$`)
	s.until(`^Stopping\.$`)
	s.end(shell.ExitOK, false)
}

// Ctrl-C ends the load early and prints the verdict.
func TestDevVerifyEndsEarly(t *testing.T) {
	t.Parallel()
	s := startDev(t, "--verify", "--duration", "1h", "--every", "1h")
	s.until(`^ +1\ds  of 1h0m0s: [\d,]+/s, .* succeeded`) // enough for a verdict on a busy machine
	s.interrupt()
	s.until(`^PASS: `)
	s.end(shell.ExitOK, false)
}

// A second Ctrl-C does not wait for the verdict.
func TestDevVerifyStopsAtOnce(t *testing.T) {
	t.Parallel()
	s := startDev(t, "--verify", "--duration", "1h", "--every", "1h")
	s.until(`^ +\ds  of 1h0m0s: [\d,]+/s, .* succeeded`)
	s.interrupt()
	s.until(`^ +\d+s  no more faults: `)
	s.interrupt()
	s.until(`^error: interrupted: the nodes were killed$`)
	s.end(shell.ExitFailure, false)
	if strings.Contains(s.text.String(), "INCONCLUSIVE") {
		t.Errorf("output: want no INCONCLUSIVE verdict, got:\n%s", s.text.String())
	}
}
