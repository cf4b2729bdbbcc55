// Package artifacts keeps the evidence of a failed test that cannot be repeated at will, such as the
// history and the log of a simulation.
//
// The files in testing.T.ArtifactDir are deleted unless go test runs with -artifacts, and nobody
// knows in advance which run will fail. The files of this package always outlive the test.
package artifacts

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// Variable is the environment variable that names the directory for the files. It must be an absolute
// path. The default is rondo-test-artifacts in the system's temporary directory.
const Variable = "TEST_ARTIFACTS"

// maxNameLength keeps the name of a directory within the limit of file systems.
const maxNameLength = 100

// unportable matches the characters of a test's name that shells or GitHub's uploads do not accept.
var unportable = regexp.MustCompile(`[^A-Za-z0-9_=-]+`)

// Files maps the name of each file to the function that writes its content.
type Files map[string]func(io.Writer) error

// Text returns a function that writes the text.
func Text(text string) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	}
}

// SaveIfFailed saves the files and logs their directory, if the test has failed. Call it with defer or
// from t.Cleanup, so that it also runs after t.FailNow.
func (f Files) SaveIfFailed(t testing.TB) {
	t.Helper()
	if !t.Failed() {
		return
	}
	dir, err := f.Save(t.Name())
	if err != nil {
		t.Errorf("save the history and the log: %v", err)
		return
	}
	t.Logf("the whole history and log are in %s", dir)
}

// Save writes the files to a new directory that is named after a test, and returns its path.
func (f Files) Save(testName string) (string, error) {
	parent := os.Getenv(Variable)
	if parent == "" {
		parent = filepath.Join(os.TempDir(), "rondo-test-artifacts")
	} else if !filepath.IsAbs(parent) {
		return "", fmt.Errorf("%s=%s is not an absolute path", Variable, parent)
	}
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return "", err
	}

	prefix := unportable.ReplaceAllString(testName, "_")
	dir, err := os.MkdirTemp(parent, prefix[:min(len(prefix), maxNameLength)]+"-")
	if err != nil {
		return "", err
	}
	// CI runs the tests as root in a container, and uploads the files as another user.
	if err := os.Chmod(dir, 0o755); err != nil {
		return "", err
	}

	for name, write := range f {
		if err := writeFile(filepath.Join(dir, name), write); err != nil {
			return "", err
		}
	}
	return dir, nil
}

func writeFile(path string, write func(io.Writer) error) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(file), file.Close())
}
