package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// versionedFiles name the current version. Other files name a version as an example or as history,
// such as the benchmark results, and keep it.
var versionedFiles = []string{
	"node/version.go",
	"client/python/rondodb/_version.py",
	"client/typescript/package.json",
	"client/typescript/src/version.ts",
	"deploy/helm/rondo/Chart.yaml",
	"deploy/helm/rondo/README.md",
	"deploy/kubernetes.yaml",
	"docs/guides/typescript-client.md",
	"docs/operations/docker-compose.md",
	"docs/operations/install.md",
	"docs/operations/kubernetes.md",
}

var (
	// validTag allows only the suffixes that Python's packages also understand as prereleases.
	validTag = regexp.MustCompile(`^v(0|[1-9]\d*)(\.(0|[1-9]\d*)){2}(-(alpha|beta|rc)\.[1-9]\d*)?$`)
	// dottedNumber matches a whole version or IP address, so that no part of one is replaced.
	dottedNumber = regexp.MustCompile(`\d+(\.\d+)+(-[a-z]+\.\d+)?`)

	releaseConstant = regexp.MustCompile(`(?m)^const Release = "(.+)"$`)
	moduleDirective = regexp.MustCompile(`(?m)^module github\.com/(\S+)`)
	sectionHeading  = regexp.MustCompile(`(?m)^## .*`)
	finalHeading    = regexp.MustCompile(`^## [\d.]+ \(`) // has a date, but no suffix
)

// prepareVersion changes the source tree into that of the release with the given tag.
func prepareVersion(sourceDir, tag string, date time.Time) error {
	if !validTag.MatchString(tag) {
		return fmt.Errorf("%q cannot tag a release: use a tag such as v1.2.3, optionally followed by -alpha.1, -beta.1 or -rc.1", tag)
	}
	version := strings.TrimPrefix(tag, "v")
	current, err := findInFile(sourceDir, "node/version.go", releaseConstant)
	if err != nil {
		return err
	}
	files, err := readSource(sourceDir, append([]string{"*.md"}, versionedFiles...)...)
	if err != nil {
		return err
	}

	for _, name := range versionedFiles {
		if !strings.Contains(files[name], current) {
			return fmt.Errorf("%s lacks the current version, %s: correct it, or remove it from versionedFiles", name, current)
		}
		files[name] = dottedNumber.ReplaceAllStringFunc(files[name], func(number string) string {
			if number == current {
				return version
			}
			return number
		})
	}
	for name, text := range files {
		files[name] = unreleasedNote.ReplaceAllString(text, "")
	}
	files["CHANGELOG.md"], err = nameFirstSection(files["CHANGELOG.md"], version, date)
	if err != nil {
		return err
	}
	return writeChanged(sourceDir, files)
}

// nameFirstSection gives the changelog's first section to a version. The section of a prerelease
// thus passes to its successor, but that of a final release is history.
func nameFirstSection(changelog, version string, date time.Time) (string, error) {
	heading := sectionHeading.FindString(changelog)
	isHistory := finalHeading.MatchString(heading) && !versionHeading(version).MatchString(heading)
	if heading == "" || isHistory {
		return "", errors.New(`CHANGELOG.md has no new section: list the changes under "## Unreleased", above the last release; if that was never tagged, remove the date from its heading instead`)
	}
	before, after, _ := strings.Cut(changelog, "\n"+heading)
	if versionHeading(version).MatchString(after) {
		return "", fmt.Errorf("CHANGELOG.md has an earlier section for %s: choose a new version", version)
	}
	return fmt.Sprintf("%s\n## %s (%s)%s", before, version, date.Format(time.DateOnly), after), nil
}

// renameRepository changes the module paths and the addresses in the source tree to those of another
// repository on GitHub. The program, the chart and the client packages keep their names. Imports and
// requirements may sort differently afterwards, so "make rename" also formats the source.
func renameRepository(sourceDir, repository string) error {
	to := destination{registry: upstream.registry, repository: repository}
	if err := to.validate(); err != nil {
		return err
	}
	current, err := findInFile(sourceDir, "go.mod", moduleDirective)
	if err != nil {
		return err
	}
	files, err := readSource(sourceDir, ".")
	if err != nil {
		return err
	}

	from := destination{registry: upstream.registry, repository: current}
	names := strings.NewReplacer(
		from.image(), to.image(),
		"github.com/"+current, "github.com/"+repository,
		"--repo "+current, "--repo "+repository,
		`repository: "`+current+`"`, `repository: "`+repository+`"`, // the variable upstream
	)
	for name, text := range files {
		files[name] = names.Replace(text)
	}
	return writeChanged(sourceDir, files)
}

// findInFile returns what the first group of a pattern matches in a file of the source tree.
func findInFile(sourceDir, name string, pattern *regexp.Regexp) (string, error) {
	text, err := os.ReadFile(filepath.Join(sourceDir, name))
	if err != nil {
		return "", err
	}
	match := pattern.FindSubmatch(text)
	if match == nil {
		return "", fmt.Errorf("%s needs a line that matches %s", name, pattern)
	}
	return string(match[1]), nil
}

// readSource returns the text files that Git tracks and that match a pathspec, by name. Callers edit
// them in memory, so that a refusal leaves the tree as it was.
func readSource(sourceDir string, pathspecs ...string) (map[string]string, error) {
	cmd := exec.Command("git", "-C", sourceDir, "grep", "--no-color", "--files-with-matches", "--null", "-I", "", "--")
	cmd.Args = append(cmd.Args, pathspecs...)
	cmd.Stderr = os.Stderr
	names, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("list the source files, which must be in a Git clone: %w", err)
	}
	files := map[string]string{}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(names), "\x00"), "\x00") {
		text, err := os.ReadFile(filepath.Join(sourceDir, name))
		if err != nil {
			return nil, err
		}
		files[name] = string(text)
	}
	return files, nil
}

// writeChanged writes the files that differ from those in the source tree. They keep their modes.
func writeChanged(sourceDir string, files map[string]string) error {
	for name, text := range files {
		path := filepath.Join(sourceDir, name)
		old, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if string(old) == text {
			continue
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}
