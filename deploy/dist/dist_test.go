//go:build system

package main

import (
	"bytes"
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	// What the release contains: so that go test takes no old result for another program.
	_ "github.com/rondodb/rondo/cmd/rondo/cli"

	"github.com/rondodb/rondo/internal/test/clients"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/node"
)

// commitTime is the time of the commit that the tests release.
const commitTime = "2026-02-03T04:05:06Z"

// loopback is the destination of the tests' releases. Its registry has an address of its own, so no
// other test can take the port while they are being built.
var loopback = destination{
	registry:   fmt.Sprintf("127.1.%d.%d:7059", rand.IntN(256), rand.IntN(256)),
	repository: fork.repository,
}

// built are two releases of the same source, in different directories.
var built struct {
	once sync.Once
	dirs [2]string
	err  error
}

// releases builds the two releases once. The nightly level builds them for every platform and
// compiles Rondo twice for each; the lower levels build for this platform and share the cache.
func releases(t *testing.T) [2]string {
	t.Helper()
	if runtime.GOOS != "linux" {
		effort.Missing(t, "releases are tested on Linux")
	}
	clients.Need(t)
	built.once.Do(func() {
		work, err := os.MkdirTemp("", "rondo-releases-")
		if err != nil {
			built.err = err
			return
		}
		built.dirs = [2]string{filepath.Join(work, "a"), filepath.Join(work, "other", "place")}
		for i, dir := range built.dirs {
			targets, end := []string{"linux/" + runtime.GOARCH}, ""
			if effort.AtLeast(effort.Nightly) {
				targets, end = strings.Split(allTargets, ","), strings.Repeat("\n// again\n", i)
			}
			built.err = copySource(filepath.Join(dir, "source"), end)
			if built.err != nil {
				return
			}
			built.err = commitNothing(filepath.Join(dir, "source"))
			if built.err != nil {
				return
			}
			built.err = buildRelease(filepath.Join(dir, "source"), filepath.Join(dir, "dist"), targets, "v"+node.Release, loopback)
			if built.err != nil {
				return
			}
		}
	})
	require.NoError(t, built.err)
	return built.dirs
}

func TestMain(m *testing.M) {
	code := m.Run()
	if built.dirs[0] != "" {
		os.RemoveAll(filepath.Dir(built.dirs[0]))
	}
	os.Exit(code)
}

// copySource copies what a release is built from, with a comment at the end of each file. That
// changes no result, but has the go command compile the file again, where it would otherwise take
// what it has. Package main stays as it is: the name of the build depends on its source.
func copySource(to, end string) error {
	root := filepath.Join("..", "..")
	return filepath.WalkDir(root, func(path string, e os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		if e.IsDir() {
			isHidden := name != "." && strings.HasPrefix(e.Name(), ".")
			if isHidden || slices.Contains([]string{"bin", "dist", "data", "testdata"}, name) {
				return filepath.SkipDir
			}
			return os.MkdirAll(filepath.Join(to, name), 0o755)
		}
		if !e.Type().IsRegular() || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if filepath.Ext(name) == ".go" && filepath.Dir(name) != filepath.Join("cmd", "rondo") {
			b = append(b, end...)
		}
		if filepath.Ext(name) == ".md" { // a tagged build refuses these notes
			b = unreleasedNote.ReplaceAll(b, nil)
		}
		return os.WriteFile(filepath.Join(to, name), b, 0o644)
	})
}

// commitNothing makes dir an unmodified Git repository. Its only commit is empty, so that it is the
// same for copies whose comments differ.
func commitNothing(dir string) error {
	const script = `git init -q --template=
		mkdir .git/info
		echo '*' > .git/info/exclude
		git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m test`
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "GIT_AUTHOR_DATE=" + commitTime, "GIT_COMMITTER_DATE=" + commitTime}
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("create a Git repository: %w\n%s", err, output)
	}
	return nil
}

// The same source gives the same bytes, wherever it lies.
func TestReproducible(t *testing.T) {
	dirs := releases(t)
	var sums [2][]byte
	for i, dir := range dirs {
		var err error
		sums[i], err = os.ReadFile(filepath.Join(dir, "dist", "SHA256SUMS"))
		require.NoError(t, err)
	}
	if !bytes.Equal(sums[0], sums[1]) {
		t.Errorf("two builds differ:\n%s\n%s", sums[0], sums[1])
	}
}

// SHA256SUMS covers every file of a release, and README.txt explains every kind of file.
func TestEveryFileIsListed(t *testing.T) {
	dir := filepath.Join(releases(t)[0], "dist")
	sums := readFile(t, filepath.Join(dir, "SHA256SUMS"))
	readme := string(readFile(t, filepath.Join(dir, "README.txt")))
	platform := strings.NewReplacer("linux", "OS", "darwin", "OS", "amd64", "ARCH", "arm64", "ARCH")
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, file := range files {
		name := file.Name()
		line := fmt.Appendf(nil, "%x  %s\n", sha256.Sum256(readFile(t, filepath.Join(dir, name))), name)
		if name != "SHA256SUMS" && !bytes.Contains(sums, line) {
			t.Errorf("SHA256SUMS lacks %s", line)
		}
		kind := strings.Replace(platform.Replace(name), "windows_ARCH.cdx", "OS_ARCH.cdx", 1)
		if name != "README.txt" && !strings.Contains(readme, kind) {
			t.Errorf("README.txt does not explain %s", kind)
		}
	}
}

// The conformance suite installs and uses the same packages.
func TestReleaseHasTheClients(t *testing.T) {
	dir := releases(t)[0]
	assert.FileExists(t, one(t, dir, "rondodb-*-py3-none-any.whl"))
	assert.FileExists(t, one(t, dir, "rondodb-*.tgz"))
}

// The SBOM names the binary of the archive, and every module in it with its version and license.
func TestSBOM(t *testing.T) {
	dir := releases(t)[0]
	platform := "*_linux_" + runtime.GOARCH
	binary := filepath.Join(extract(t, one(t, dir, platform+".tar.gz")), "rondo")
	info, err := buildinfo.ReadFile(binary)
	require.NoError(t, err)

	type component struct {
		Name, Version string
		Hashes        []struct{ Content string }
		Licenses      []struct{ Expression string }
	}
	var sbom struct {
		Metadata   struct{ Component component }
		Components []component
	}
	require.NoError(t, json.Unmarshal(readFile(t, one(t, dir, platform+".cdx.json")), &sbom))
	hash := fmt.Sprintf("%x", sha256.Sum256(readFile(t, binary)))
	hashes := sbom.Metadata.Component.Hashes
	require.Len(t, hashes, 1)
	assert.Equal(t, hash, hashes[0].Content, "the SBOM must describe the binary")

	want := map[string]string{"stdlib": "v" + strings.TrimPrefix(info.GoVersion, "go")}
	for _, module := range info.Deps {
		want[module.Path] = module.Version
	}
	versions := map[string]string{}
	licenses := map[string]string{}
	for _, c := range sbom.Components {
		if len(c.Licenses) != 1 {
			t.Fatalf("%s has the licenses %v, want one expression", c.Name, c.Licenses)
		}
		versions[c.Name] = c.Version
		licenses[c.Name] = c.Licenses[0].Expression
	}
	if !maps.Equal(versions, want) {
		t.Errorf("the SBOM lists\n%v, want\n%v", versions, want)
	}
	for module, want := range map[string]string{
		"stdlib":                          "BSD-3-Clause",
		"github.com/hashicorp/memberlist": "MPL-2.0",
		"github.com/klauspost/compress":   "Apache-2.0 AND BSD-3-Clause AND MIT",
	} {
		if licenses[module] != want {
			t.Errorf("the license of %s is %q, want %q", module, licenses[module], want)
		}
	}
}

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(name)
	require.NoError(t, err)
	return data
}

// extract unpacks an archive, and returns the path of its top-level directory.
func extract(t *testing.T, archive string) string {
	t.Helper()
	dir := t.TempDir()
	if out, err := runIn(t, nil, "tar", "-xzf", archive, "-C", dir); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return filepath.Join(dir, strings.TrimSuffix(filepath.Base(archive), ".tar.gz"))
}

// checkManPages checks that man finds the pages under prefix, and formats them without a warning.
func checkManPages(t *testing.T, prefix string) {
	t.Helper()
	if _, err := exec.LookPath("man"); err != nil {
		effort.Missing(t, "there is no man")
	}
	env := []string{"MANPATH=" + filepath.Join(prefix, "share/man"), "MANWIDTH=100", "LC_ALL=C.UTF-8"}
	for page, want := range map[string]string{
		"rondo":          "rondo-serve(1)",
		"rondo-serve":    "--secret-file FILE",
		"rondo-user-add": "--password-file FILE",
	} {
		out, err := runIn(t, env, "man", "--warnings=w", page)
		assert.NoError(t, err, "man %s", page)
		assert.Contains(t, out, want, "man %s", page)
		assert.NotContains(t, out, "troff:", "man %s", page)
	}
}

func runIn(t *testing.T, env []string, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// one returns the only file of a release with this ending.
func one(t *testing.T, dir, pattern string) string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(dir, "dist", pattern))
	require.NoError(t, err, pattern)
	require.Len(t, found, 1, pattern)
	return found[0]
}

// checkUnit checks that the service in a folder runs this program.
func checkUnit(t *testing.T, folder, program string) {
	t.Helper()
	unit, err := os.ReadFile(filepath.Join(folder, "rondo.service"))
	require.NoError(t, err)
	assert.Contains(t, string(unit), "\nExecStart="+program+" serve\n")
}

func TestInstall(t *testing.T) {
	dir := releases(t)[0]
	archive := one(t, dir, "*_linux_"+runtime.GOARCH+".tar.gz")
	script := filepath.Join(dir, "dist", "install.sh")
	root := t.TempDir()
	env := []string{"DESTDIR=" + root}
	if out, err := runIn(t, env, "sh", "-c", `umask 077; sh "$0" "$1"`, script, archive); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	settingsDir, err := os.Stat(filepath.Join(root, "etc/rondo"))
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o755), settingsDir.Mode().Perm(), "the service reads its secret there")
	out, err := runIn(t, nil, filepath.Join(root, "usr/local/bin/rondo"), "version")
	assert.NoError(t, err, out)
	assert.Regexp(t, "^rondo ", out)
	for _, name := range []string{
		"usr/local/share/bash-completion/completions/rondo", "usr/local/share/doc/rondo/NOTICES",
		"usr/local/lib/systemd/system/rondo.service", "etc/rondo/rondo.env",
	} {
		info, err := os.Stat(filepath.Join(root, name))
		require.NoError(t, err, name)
		assert.NotZero(t, info.Size(), name)
	}
	checkManPages(t, filepath.Join(root, "usr/local"))

	// A newer release leaves the settings alone, and goes elsewhere if told to.
	settings := filepath.Join(root, "etc/rondo/rondo.env")
	require.NoError(t, os.WriteFile(settings, []byte("RONDO_NAME=n1\n"), 0o644))
	if out, err := runIn(t, append(env, "PREFIX=/opt/db"), "sh", script, archive); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	b, _ := os.ReadFile(settings)
	assert.Equal(t, "RONDO_NAME=n1\n", string(b))
	checkUnit(t, filepath.Join(root, "usr/local/lib/systemd/system"), "/opt/db/bin/rondo")

	// What is damaged, or not listed, is not installed.
	bad := t.TempDir()
	b, err = os.ReadFile(archive)
	require.NoError(t, err)
	b[len(b)/2] ^= 1
	copied := filepath.Join(bad, filepath.Base(archive))
	require.NoError(t, os.WriteFile(copied, b, 0o644))
	for _, sums := range []string{"", "00  other.tar.gz\n"} {
		if sums != "" {
			err = os.WriteFile(filepath.Join(bad, "SHA256SUMS"), []byte(sums), 0o644)
		}
		out, ran := runIn(t, []string{"DESTDIR=" + bad}, "sh", script, copied)
		require.NoError(t, err, "with the checksums %q", sums)
		require.Error(t, ran, "with the checksums %q", sums)
		assert.Contains(t, out, "SHA256SUMS", "with the checksums %q", sums)
	}
	b, err = os.ReadFile(filepath.Join(dir, "dist", "SHA256SUMS"))
	if err == nil {
		err = os.WriteFile(filepath.Join(bad, "SHA256SUMS"), b, 0o644)
	}
	out, ran := runIn(t, []string{"DESTDIR=" + bad}, "sh", script, copied)
	require.NoError(t, err, "a damaged archive")
	require.Error(t, ran, "a damaged archive")
	assert.Contains(t, out, "damaged", "a damaged archive")
	_, err = os.Stat(filepath.Join(bad, "usr"))
	assert.Error(t, err, "a damaged archive was installed")
}

func TestInstallDownloads(t *testing.T) {
	dist := filepath.Join(releases(t)[0], "dist")
	script := filepath.Join(dist, "install.sh")
	assert.Contains(t, string(readFile(t, script)), "https://github.com/Some-One/Database/releases/download/")
	server := httptest.NewServer(http.FileServer(http.Dir(dist)))
	defer server.Close()
	root := t.TempDir()

	out, err := runIn(t, []string{"DESTDIR=" + root, "RELEASE_URL=" + server.URL + "/missing"}, "sh", script)
	require.Error(t, err, out)
	assert.Contains(t, out, "cannot download "+server.URL+"/missing/SHA256SUMS")

	out, err = runIn(t, []string{"DESTDIR=" + root, "RELEASE_URL=" + server.URL}, "sh", script)
	require.NoError(t, err, out)
	assert.FileExists(t, filepath.Join(root, "usr/local/bin/rondo"))
}

func TestDebianPackage(t *testing.T) {
	if _, err := exec.LookPath("dpkg-deb"); err != nil {
		effort.Missing(t, "there is no dpkg-deb")
	}
	deb := one(t, releases(t)[0], "*_"+runtime.GOARCH+".deb")
	root := t.TempDir()
	if out, err := runIn(t, nil, "dpkg-deb", "--extract", deb, root); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	out, err := runIn(t, nil, filepath.Join(root, "usr/bin/rondo"), "version")
	assert.NoError(t, err, out)
	assert.Regexp(t, "^rondo ", out)
	checkUnit(t, filepath.Join(root, "usr/lib/systemd/system"), "/usr/bin/rondo")
	checkManPages(t, filepath.Join(root, "usr"))
	control := t.TempDir()
	if out, err := runIn(t, nil, "dpkg-deb", "--control", deb, control); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, name := range []string{"postinst", "prerm", "postrm"} {
		if out, err := runIn(t, nil, "sh", "-n", filepath.Join(control, name)); err != nil {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}
	b, _ := os.ReadFile(filepath.Join(control, "conffiles"))
	assert.Equal(t, "/etc/rondo/rondo.env\n", string(b), "conffiles")
}
