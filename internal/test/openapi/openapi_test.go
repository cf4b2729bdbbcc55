// Package openapi tests that the OpenAPI document yields a working client. It is a module of its own,
// so that building Rondo does not need the generator. "make openapi" runs it.
package openapi

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// moduleDir is this directory. The test runs in the root of the repository.
const moduleDir = "internal/test/openapi"

// binary is the rondo program under test.
var binary string

func TestMain(m *testing.M) {
	// Build the program in its own module, with its own versions of all libraries.
	if err := os.Chdir("../../.."); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(proc.WithBinary(func(path string) int {
		binary = path
		return m.Run()
	}))
}

// TestGeneratedClient generates a client from the document that a node serves, as the guide describes,
// and runs the tests of package client with it.
func TestGeneratedClient(t *testing.T) {
	url := startCluster(t)
	generated := filepath.Join(t.TempDir(), "generated.go")
	runGo(t, "tool", "oapi-codegen", "-generate", "types,client", "-package", "client", "-o", generated, url+"/openapi.json")

	// An overlay adds the file to the package without writing to the source tree.
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{"client/generated.go": generated}})
	check(t, err)
	overlayFile := filepath.Join(t.TempDir(), "overlay.json")
	check(t, os.WriteFile(overlayFile, overlay, 0o600))

	// go vet runs here, because "make lint" cannot compile these tests.
	runGo(t, "test", "-count=1", "-v", "-vet=all", "-tags", "generated", "-overlay", overlayFile, "./client", "-node", url)
}

// startCluster starts three nodes, and returns the URL of the first.
func startCluster(t *testing.T) string {
	t.Helper()
	nodes, err := proc.Loopback(binary, t.TempDir(), "openapi", 3)
	check(t, err)
	t.Cleanup(func() { inspect.End(t, nodes...) })

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	check(t, proc.StartAll(ctx, nodes))
	return nodes[0].URL()
}

// runGo runs the go command in this module, and logs its output.
func runGo(t *testing.T, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = moduleDir
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Run(), "%v", cmd)
}

func check(t *testing.T, err error) {
	t.Helper()
	require.NoError(t, err)
}
