package cli

import (
	"context"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// mainVariable makes this test binary be the program itself, so that "rondo dev --chaos" can start
// it as its nodes.
const mainVariable = "RUN_AS_RONDO"

func init() {
	if os.Getenv(mainVariable) != "" {
		os.Exit(Main(context.Background(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr,
			os.LookupEnv))
	}
}

// Flags that make no sense are refused before anything starts.
func TestDevRejects(t *testing.T) {
	for _, args := range [][]string{
		{"--nodes", "0"},
		{"--nodes", "10"},
		{"--port", "65530"},
		{"--every", "1s"},
		{"--seed", "1"},
		{"--duration", "1s"},
		{"--verify", "--duration", "0s"},
		{"--verify", "--nodes", "2"},
		{"--chaos=wild"},
		{"--chaos="},
		{"--chaos", "--nodes", "2"},
		{"--chaos", "--every", "0s"},
	} {
		code := Main(t.Context(), append([]string{"dev"}, args...), nil, io.Discard, io.Discard,
			os.LookupEnv)
		if code != shell.ExitUsage {
			t.Errorf("%v: exit code %d, want %d", args, code, shell.ExitUsage)
		}
	}
}

// The nodes get the setting for the audit log, and so refuse a wrong one.
func TestDevPassesAuditOn(t *testing.T) {
	cmd := exec.Command(os.Args[0], "dev", "--nodes", "1", "--port", "0")
	cmd.Env = append(os.Environ(), mainVariable+"=1", "RONDO_AUDIT=some")
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "RONDO_AUDIT") {
		t.Errorf("got %v:\n%s", err, out)
	}
}

// A cluster that runs already has the ports: it must not pass for the new one.
func TestDevBesideAnother(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	_, port, _ := net.SplitHostPort(other.Addr().String())
	cmd := exec.Command(os.Args[0], "dev", "--nodes", "1", "--port", port)
	cmd.Env = append(os.Environ(), mainVariable+"=1")
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != shell.ExitFailure ||
		strings.Contains(string(out), "Rondo is ready") ||
		!strings.Contains(string(out), "is another cluster running? try --port") {
		t.Errorf("got %v:\n%s", cmd.ProcessState, out)
	}
}
