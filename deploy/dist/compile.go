package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// compile builds rondo for a platform and writes it to the path binary.
func (b *builder) compile(goos, goarch, binary string) error {
	binary, err := filepath.Abs(binary)
	if err != nil {
		return err
	}
	_, err = b.runGo(goos, goarch, "build", "-trimpath", "-ldflags=-s -w", "-o", binary, "./cmd/rondo")
	return err
}

// runGo runs the go command for a platform and returns its standard output. It overrides the
// settings that could change the binary.
func (b *builder) runGo(goos, goarch string, args ...string) ([]byte, error) {
	environment, err := goEnvironment()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command("go", args...)
	cmd.Dir = b.sourceDir
	cmd.Env = append(
		environment, "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0", "GOFLAGS=", "GOWORK=off",
		"GOEXPERIMENT=", "GOAMD64=v1", "GOARM64=v8.0", "GOFIPS140=off",
	)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr

	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w\n%s", args[0], err, stderr.Bytes())
	}
	return output, nil
}

// goEnvironment returns the environment, with the settings of "go env -w" moved into it from their
// file. An empty variable would not override that file, but the build needs its proxy and caches.
func goEnvironment() ([]string, error) {
	output, err := exec.Command("go", "env", "-changed", "-json").Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	var settings map[string]string
	if err := json.Unmarshal(output, &settings); err != nil {
		return nil, fmt.Errorf("parse the output of go env: %w", err)
	}
	environment := os.Environ()
	for name, value := range settings {
		environment = append(environment, name+"="+value)
	}
	return append(environment, "GOENV=off"), nil
}

// completionScripts lists the supported shells and the file names of their completion scripts.
var completionScripts = []struct {
	shell    string
	fileName string
}{
	{"bash", "rondo.bash"},
	{"zsh", "_rondo"},
	{"fish", "rondo.fish"},
	{"powershell", "rondo.ps1"},
}

// loadVersionAndCompletions runs a binary that was built for this machine to set b.version,
// b.fullVersion, b.revision and b.completions.
func (b *builder) loadVersionAndCompletions(binary string) error {
	output, err := runRondo(binary, "version", "-o", "json")
	if err != nil {
		return err
	}
	var build struct{ Version, Revision string }
	if err := json.Unmarshal(output, &build); err != nil {
		return fmt.Errorf("parse the version: %w", err)
	}
	b.fullVersion = build.Version
	b.revision = build.Revision
	b.version, _, _ = strings.Cut(build.Version, "+") // drop the build metadata

	for _, completion := range completionScripts {
		script, err := runRondo(binary, "completion", completion.shell)
		if err != nil {
			return err
		}
		b.completions = append(b.completions, archiveEntry{"completions/" + completion.fileName, 0o644, script})
	}
	return nil
}

// runRondo runs a rondo binary and returns its standard output.
func runRondo(binary string, args ...string) ([]byte, error) {
	output, err := exec.Command(binary, args...).Output()
	if err != nil {
		return nil, fmt.Errorf("rondo %s: %w", strings.Join(args, " "), err)
	}
	return output, nil
}

// binaryName returns the file name of the executable on an operating system.
func binaryName(goos string) string {
	if goos == "windows" {
		return "rondo.exe"
	}
	return "rondo"
}

// archiveTimestamp returns the timestamp for all archived files: SOURCE_DATE_EPOCH if it is set, and
// otherwise the time of the last commit.
func archiveTimestamp(sourceDir string) (time.Time, error) {
	epoch := os.Getenv("SOURCE_DATE_EPOCH")
	if epoch == "" {
		epoch = commitEpoch(sourceDir)
	}
	seconds, err := strconv.ParseInt(epoch, 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("SOURCE_DATE_EPOCH: %w", err)
	}
	return time.Unix(seconds, 0).UTC(), nil
}

// commitEpoch returns the Unix time of the last commit, or a constant outside a Git repository.
func commitEpoch(sourceDir string) string {
	cmd := exec.Command("git", "log", "-1", "--format=%ct")
	cmd.Dir = sourceDir
	output, err := cmd.Output()
	if err != nil {
		return "1767225600" // 2026-01-01T00:00:00Z
	}
	return strings.TrimSpace(string(output))
}
