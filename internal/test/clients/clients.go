// Package clients installs the Python and TypeScript clients for system tests, from the same packages
// that a release has.
package clients

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/node"
)

// Python returns the interpreter that has httpx and the build tools: $PYTHON, or else Debian's, even
// if PATH has another.
func Python() string { return cmp.Or(os.Getenv("PYTHON"), "/usr/bin/python3") }

// Need calls effort.Missing unless the tools that Install needs are there.
func Need(t testing.TB) {
	t.Helper()
	for _, program := range []string{"node", cmp.Or(os.Getenv("TSC"), "tsc")} {
		if _, err := exec.LookPath(program); err != nil {
			effort.Missing(t, "Node.js and TypeScript are needed: "+err.Error())
		}
	}
	if err := run(Python(), "-c", "import build, httpx, pip, wheel"); err != nil {
		effort.Missing(t, "python3-build, python3-httpx, python3-pip and python3-wheel are needed: "+err.Error())
	}
}

// Install builds the wheel and the npm tarball, and installs them in dir without using the network.
// Python finds its client with PYTHONPATH=dir, and Node.js from any script in or below dir.
func Install(dir string) error {
	packages := filepath.Join(dir, "packages")
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return fmt.Errorf("find the source tree: %w", err)
	}
	if err := run("go", "-C", filepath.Dir(string(goMod)), "run", "./deploy/dist", "-clients", node.Release, "-out", packages); err != nil {
		return err
	}
	base := filepath.Join(packages, "rondodb-"+node.Release)
	err = run(Python(), "-m", "pip", "--isolated", "install", "--no-index", "--no-deps", "--find-links", packages, "--pre", "--target", dir, "rondodb")
	if err != nil {
		return err
	}
	return installTarball(base+".tgz", dir)
}

func installTarball(tarball, dir string) error {
	if _, err := exec.LookPath("npm"); err == nil {
		return run("npm", "install", "--offline", "--no-audit", "--no-update-notifier", "--cache", filepath.Join(dir, "npm-cache"), "--prefix", dir, tarball)
	}
	// Debian's npm needs hundreds of other packages. For a tarball without dependencies, it does only this.
	target := filepath.Join(dir, "node_modules", "rondodb")
	if err := os.MkdirAll(target, 0o755); err != nil {
		return err
	}
	return run("tar", "-xzf", tarball, "-C", target, "--strip-components=1")
}

func run(program string, args ...string) error {
	cmd := exec.Command(program, args...)
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, output)
	}
	return nil
}
