// Package golden checks the current build against the data and interfaces that earlier builds have recorded.
// docs/stability.md states what must stay compatible. testdata has a directory for each release and for each
// stored format:
//
//	cluster.zip     the data directories of a cluster; see node.TestGoldenCluster
//	cluster.json    what its clients held, such as contexts and passwords, and its Merkle roots
//	backups.zip     backups and exports of that cluster
//	samples/*.txt   for each package, its encoded messages and records; see Check
//	interfaces.txt  routes, fields, commands, flags, settings, metrics and exported Go names
//
// A directory that is named after the commit that wrote it has only the first three files. If that commit ran as
// a real process, reads.json takes the place of cluster.json; see node.TestOldClustersServeWhatTheyServed.
//
// "make golden" writes a new directory, and adds its archives to testdata/SHA256SUMS. It runs the tests named
// TestGolden…, in the files named golden_test.go, with the variable GOLDEN_OUTPUT set. No archive is ever
// written again or deleted: if a test fails, fix the code, or give the format a new version and keep reading the
// old one.
package golden

import (
	"os"
	"path/filepath"
	"testing"
)

// Releases returns the directories of all releases. It fails the test if there are none, unless the
// first one is being written.
func Releases(t testing.TB) []string {
	t.Helper()
	dirs, err := filepath.Glob(filepath.Join(testdata(t), "*.*.*"))
	if err != nil {
		t.Fatal(err)
	}
	if len(dirs) == 0 && os.Getenv(outputVariable) == "" {
		t.Fatal("there are no golden files: run make golden")
	}
	return dirs
}

// DirectoriesWith returns all directories of testdata that have a file. It fails the test if there are none.
func DirectoriesWith(t testing.TB, file string) (dirs []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(testdata(t), "*", file))
	if err != nil || len(files) == 0 {
		t.Fatalf("no golden directory has %s: %v", file, err)
	}
	for _, path := range files {
		dirs = append(dirs, filepath.Dir(path))
	}
	return dirs
}

func testdata(t testing.TB) string {
	return filepath.Join(moduleRoot(t), "internal", "test", "golden", "testdata")
}

const outputVariable = "GOLDEN_OUTPUT"

// Output returns the directory for the golden files of this build. Except under "make golden", it is a
// temporary one, so that every test run shows that they can be written and read back.
func Output(t testing.TB) string {
	if dir := os.Getenv(outputVariable); dir != "" {
		return dir
	}
	return filepath.Join(t.TempDir(), "this-build")
}

// WriteFile creates a file and its directory. It fails the test if the file exists.
func WriteFile(t testing.TB, path string, content []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := file.Write(content); err != nil {
		t.Error(err)
	}
	if err := file.Close(); err != nil {
		t.Error(err)
	}
}

// ReadFile returns the content of a file, or fails the test.
func ReadFile(t testing.TB, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// moduleRoot returns the absolute path of the source tree.
func moduleRoot(t testing.TB) string {
	t.Helper()
	for dir := workingDir(t); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("the test does not run inside the source tree")
	return ""
}

func workingDir(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
