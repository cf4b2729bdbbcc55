// Package clients installs the Python and TypeScript clients for system tests, from the same packages
// that a release has.
package clients

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/node"
)

// Python returns the interpreter that has httptools and the build tools: $PYTHON, or else Debian's, even
// if PATH has another.
func Python() string { return cmp.Or(os.Getenv("PYTHON"), "/usr/bin/python3") }

// Need calls effort.Missing unless the tools that Install needs are there.
func Need(t testing.TB) {
	t.Helper()
	for _, program := range []string{"node", "npm", cmp.Or(os.Getenv("TSC"), "tsc")} {
		if _, err := exec.LookPath(program); err != nil {
			effort.Missing(t, "Node.js, npm and TypeScript are needed: "+err.Error())
		}
	}
	NeedModules(t, "build", "httptools", "pip", "wheel")
}

// NeedModules calls effort.Missing unless Python finds the modules. Debian has each as python3-NAME.
func NeedModules(t testing.TB, modules ...string) {
	t.Helper()
	const check = `import importlib.util, sys
sys.exit(", ".join(name for name in sys.argv[1:] if not importlib.util.find_spec(name)) or None)`
	output, err := exec.Command(Python(), append([]string{"-c", check}, modules...)...).CombinedOutput()
	if err != nil {
		effort.Missing(t, fmt.Sprintf("%s lacks modules: %s (%v)", Python(), bytes.TrimSpace(output), err))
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
	return run("npm", "install", "--offline", "--no-audit", "--no-update-notifier", "--cache", filepath.Join(dir, "npm-cache"), "--prefix", dir, base+".tgz")
}

func run(program string, args ...string) error {
	cmd := exec.Command(program, args...)
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, output)
	}
	return nil
}
