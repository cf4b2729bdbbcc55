//go:build system && linux

package conformance

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/clients"
)

// root is the root of the source tree, relative to this package.
const root = "../../.."

// implementation is an installed client.
type implementation struct {
	name   string
	dir    string   // in which it is installed, and its programs run
	driver []string // a command line
	shop   []string // nil if another client of the same language has the shop
}

func installClients(t *testing.T) []implementation {
	clients.Need(t)
	dir := t.TempDir()
	require.NoError(t, clients.Install(dir))
	require.FileExists(t, filepath.Join(dir, "rondodb/py.typed"))
	licenses, err := filepath.Glob(filepath.Join(dir, "rondodb-*.dist-info/LICENSE"))
	require.NoError(t, err)
	newerLicenses, err := filepath.Glob(filepath.Join(dir, "rondodb-*.dist-info/licenses/LICENSE")) // since setuptools 77
	require.NoError(t, err)
	require.NotEmpty(t, append(licenses, newerLicenses...), "the license of the wheel")
	require.FileExists(t, filepath.Join(dir, "node_modules/rondodb/LICENSE"))
	require.FileExists(t, filepath.Join(dir, "node_modules/rondodb/dist/index.d.ts"))
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata")))
	for _, script := range []string{root + "/client/python/examples/shop.py", root + "/client/typescript/examples/shop.mjs"} {
		text, err := os.ReadFile(script)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, filepath.Base(script)), text, 0o600))
	}
	goDir := t.TempDir()
	buildGo(t, goDir, "./godriver", "./goshop")

	python := clients.Python()
	return []implementation{
		{"go", goDir, []string{"./godriver"}, []string{"./goshop"}},
		{"python", dir, []string{python, "driver.py", "sync"}, []string{python, "shop.py"}},
		{"asyncio", dir, []string{python, "driver.py", "asyncio"}, nil},
		{"typescript", dir, []string{"node", "driver.mjs"}, []string{"node", "shop.mjs"}},
	}
}

func buildGo(t *testing.T, outDir string, args ...string) {
	mustRun(t, exec.Command("go", append([]string{"build", "-tags=system", "-ldflags=-w", "-o", outDir}, args...)...))
}

// command returns a command that ends with ctx, or with this process.
func (impl implementation) command(ctx context.Context, line ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Dir = impl.dir
	cmd.Env = cmd.Environ()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// application returns a command that runs where the Python and TypeScript clients are installed, and
// finds the cluster through its environment.
func (s suite) application(ctx context.Context, line ...string) *exec.Cmd {
	cmd := s.clients[len(s.clients)-1].command(ctx, line...)
	cmd.Env = append(cmd.Env, "RONDO_NODE="+strings.Join(s.urls(), ","), "RONDO_CA="+s.caFile, "RONDO_PASSWORD="+s.user.Password)
	return cmd
}

func mustRun(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s:\n%s", cmd, output)
}
