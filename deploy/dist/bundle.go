package main

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// repositoryURL is where the documentation of a release finds the files that it does not contain.
const repositoryURL = "https://github.com/rondodb/rondo"

// writeBundle writes the archive with the documentation and the deployment files.
func (b *builder) writeBundle() error {
	files, err := bundleFiles(os.DirFS(b.sourceDir), b.version)
	if err != nil {
		return err
	}
	baseName := "rondo_" + b.version + "_bundle"
	archive, err := tarGzArchive(b.modTime, inDirectory(baseName, files))
	if err != nil {
		return err
	}
	return b.writeArtifact(baseName+".tar.gz", 0o644, archive)
}

// bundleFiles returns the files of the bundle. They have the same paths as in the source tree, so
// that the commands in the documentation work in both.
func bundleFiles(source fs.FS, version string) ([]archiveEntry, error) {
	var files []archiveEntry
	for _, root := range []string{"README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE", "docs", "deploy"} {
		found, err := readTree(source, root, belongsInBundle)
		if err != nil {
			return nil, err
		}
		files = append(files, found...)
	}

	bundled := map[string]bool{}
	for _, f := range withParentDirs(files) {
		bundled[path.Clean(f.name)] = true
	}
	for i, f := range files {
		switch {
		case path.Ext(f.name) == ".md":
			files[i].data = []byte(linkToRepository(f.name, string(f.data), bundled, version))
		case strings.HasPrefix(f.name, "deploy/compose.") && f.name != "deploy/compose.secure.yaml": // which names no image
			text, err := composeForRelease(string(f.data), version)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", f.name, err)
			}
			files[i].data = []byte(text)
		}
	}
	return files, nil
}

// bundledExtensions are the kinds of files in the bundle. They leave out code, and the passwords and
// certificates that the guides tell operators to save.
var bundledExtensions = []string{".md", ".png", ".svg", ".json", ".yaml", ".yml", ".env", ".service", ".conf", ".cfg"}

// belongsInBundle reports whether a file is of use without the source code.
func belongsInBundle(name string) bool {
	if name == "LICENSE" || name == "deploy/compose-upgrade.sh" || strings.HasPrefix(name, chartDir+"/") {
		return true
	}
	isForTests := strings.Contains(name, "_test.") || strings.Contains(name, "/testdata/")
	return !isForTests && slices.Contains(bundledExtensions, path.Ext(name))
}

// readTree returns the selected files under root, which may itself be a file, in lexical order. It
// skips hidden files.
func readTree(source fs.FS, root string, selected func(name string) bool) ([]archiveEntry, error) {
	var files []archiveEntry
	err := fs.WalkDir(source, root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		isHidden := strings.HasPrefix(entry.Name(), ".")
		if isHidden && entry.IsDir() {
			return fs.SkipDir // it may be unreadable, like the backups of compose.yaml
		}
		if isHidden || entry.IsDir() || !selected(name) {
			return nil
		}
		data, err := fs.ReadFile(source, name)
		files = append(files, archiveEntry{name, 0o644, data})
		return err
	})
	return files, err
}

// linkOrCodeBlock matches a fenced code block, or the target of a relative Markdown link. For a
// link, it captures the file and the anchor.
var linkOrCodeBlock = regexp.MustCompile("(?ms)^ *```.*?^ *```$" + `|\]\(([^)\s:#]+)(#[^)\s]*)?\)`)

// linkToRepository returns the text of a page in which the links to files that are not bundled,
// such as source code, point to the release's tag in the repository.
func linkToRepository(page, text string, bundled map[string]bool, version string) string {
	return linkOrCodeBlock.ReplaceAllStringFunc(text, func(match string) string {
		parts := linkOrCodeBlock.FindStringSubmatch(match)
		file, anchor := parts[1], parts[2]
		target := path.Join(path.Dir(page), file)
		if file == "" || bundled[target] {
			return match
		}
		return fmt.Sprintf("](%s/tree/v%s/%s%s)", repositoryURL, version, target, anchor)
	})
}

// composeBuildSection matches the build section of a service.
var composeBuildSection = regexp.MustCompile(`(?m)^    build:.*\n(      .*\n)+`)

// composeForRelease changes a Compose file to run the release's image instead of building one from
// the source tree.
func composeForRelease(text, version string) (string, error) {
	const image = "${RONDO_IMAGE:-rondo}"
	text = composeBuildSection.ReplaceAllString(text, "")
	if !strings.Contains(text, image) || strings.Contains(text, "build:") {
		return "", fmt.Errorf("the image must be %s, and a build section must be a block that is indented by four spaces", image)
	}
	text = strings.ReplaceAll(text, image, "${RONDO_IMAGE:-rondo:"+version+"}")
	text = strings.ReplaceAll(text, " --build", "")
	return "# First load the image: docker load -i rondo_" + version + "_image_amd64.tar.gz\n#\n" + text, nil
}
