//go:build system && unix

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/examples"
)

const sourceTree = "../../.."

// Every block of the README prints what the page shows.
func TestReadme(t *testing.T) {
	t.Parallel()
	blocks := readExamples(t, "README.md")
	nodes, console := startDevAsPrinted(t, sourceTree, blocks[0])
	r := readerOf(t, nodes, console)
	for _, block := range blocks[1:] {
		switch {
		case block.Heading == "Docker Compose":
			// deploy.TestReadmeCompose runs this section.
		case strings.HasPrefix(block.Commands, "go test "):
			ci, err := os.ReadFile(filepath.Join(sourceTree, ".ci/run"))
			require.NoError(t, err)
			assert.Contains(t, string(ci), " "+strings.TrimSpace(block.Commands)+" ", "CI must run the README's tests")
		default:
			r.checkBlock(block, r.bash("", block.Commands))
		}
	}
}

// Every block of the tutorial prints what the page shows.
func TestTutorial(t *testing.T) {
	t.Parallel()
	needProgram(t, "make")
	blocks := readExamples(t, "docs/tutorial.md")
	source := linkSourceTree(t)
	nodes, console := startDevAsPrinted(t, source, blocks[0])
	r := readerOf(t, nodes, console)

	dir := t.TempDir()
	fourthNode := fourthNodeAddresses(t, nodes[0])
	terminal := fmt.Sprintf("unset RONDO_EFFORT; export PATH=%q:$PATH RONDO_NODE=%s\n", filepath.Join(source, "bin"), nodes[0])
	for _, block := range blocks[1:] {
		commands := fourthNode.Replace(block.Commands)
		if strings.HasPrefix(commands, "rondo serve ") {
			runUntilTestEnds(t, dir, terminal+"exec "+commands)
			continue
		}
		r.checkBlock(block, r.bash(dir, terminal+commands))
	}

	// The conflict has exactly two siblings and is resolved, even if the reader repeats it.
	out := r.bash(dir, examples.Section(blocks, "Resolve a conflict").Commands)
	var versions []int // in each response
	for d := json.NewDecoder(strings.NewReader(out)); d.More(); {
		var response struct{ Values []json.RawMessage }
		require.NoError(t, d.Decode(&response), out)
		versions = append(versions, len(response.Values))
	}
	assert.Equal(t, []int{0, 0, 0, 2, 0, 1}, versions, out)
}

func readExamples(t *testing.T, page string) []examples.Block {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(sourceTree, page))
	require.NoError(t, err)
	blocks, err := examples.Parse(string(text))
	require.NoError(t, err)
	require.Greater(t, len(blocks), 4, "blocks in %s", page)
	return blocks
}

// checkBlock checks that out has the output that the page shows, and no other API errors.
func (r reader) checkBlock(block examples.Block, out string) {
	r.t.Helper()
	assert.NoError(r.t, block.CheckOutput(out))
	assert.Equal(r.t, strings.Count(block.Output, `"code":`), strings.Count(out, `"code":`), "errors of:\n%s\n%s", block.Commands, out)
}

// linkSourceTree returns a directory in which "make build" works, and leaves the real bin alone.
func linkSourceTree(t *testing.T) string {
	t.Helper()
	source, err := filepath.Abs(sourceTree)
	require.NoError(t, err)
	entries, err := os.ReadDir(source)
	require.NoError(t, err)
	dir := t.TempDir()
	for _, entry := range entries {
		name := entry.Name()
		if name != "bin" && name != ".git" {
			require.NoError(t, os.Symlink(filepath.Join(source, name), filepath.Join(dir, name)))
		}
	}
	return dir
}

// startDevAsPrinted runs a block that ends with "rondo dev", on free ports, until the test ends. It
// returns the URLs of the nodes and of the console.
func startDevAsPrinted(t *testing.T, dir string, block examples.Block) (nodes []string, console string) {
	t.Helper()
	needProgram(t, "curl")
	cmd := exec.CommandContext(t.Context(), "bash", "-euc", strings.TrimSpace(block.Commands)+" --port 0")
	cmd.Dir = dir

	// Like Ctrl-C, the signal goes to the whole process group: "go run" does not pass it on.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	dev := startDevCommand(t, cmd)
	t.Cleanup(func() {
		for range dev.lines { // until all processes have closed their output
		}
		_ = cmd.Wait() // it reports the interrupt
		assert.NoDirExists(t, dev.data, "Ctrl-C must delete the data")
	})
	return dev.readAddresses()
}

// fourthNodeAddresses replaces the addresses of the tutorial's fourth node, and of the node that it joins.
func fourthNodeAddresses(t *testing.T, seedURL string) *strings.Replacer {
	t.Helper()
	var seed api.Node
	require.NoError(t, json.Unmarshal([]byte(mustCall(t, http.StatusOK, "GET", seedURL+"/v1/node", "")), &seed))
	ports, err := proc.FreePorts(3)
	require.NoError(t, err)
	return strings.NewReplacer(
		"localhost:7072", seed.Gossip,
		":7100", fmt.Sprint(":", ports[0]),
		":7101", fmt.Sprint(":", ports[1]),
		":7102", fmt.Sprint(":", ports[2]),
	)
}

// runUntilTestEnds starts a script that must replace its shell, and kills it at the end of the test.
func runUntilTestEnds(t *testing.T, dir, script string) {
	t.Helper()
	var output strings.Builder
	cmd := exec.CommandContext(t.Context(), "bash", "-euc", script)
	cmd.Dir = dir
	cmd.Stdout = &output
	cmd.Stderr = &output
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		err := cmd.Wait()
		if t.Failed() {
			t.Logf("%s%v:\n%s", script, err, output.String())
		}
	})
}
