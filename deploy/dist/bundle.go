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

// writeBundle writes the archive with the documentation and the deployment files.
func (b *builder) writeBundle() error {
	files, err := bundleFiles(os.DirFS(b.sourceDir), b.version, b.destination)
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

// bundleRoots are the files and directories from which the bundle is made.
var bundleRoots = []string{"README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE", "docs", "deploy"}

// bundleFiles returns the files of the bundle. They have the same paths as in the source tree, so
// that the commands in the documentation work in both.
func bundleFiles(source fs.FS, version string, to destination) ([]archiveEntry, error) {
	var files []archiveEntry
	for _, root := range bundleRoots {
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
		if path.Ext(f.name) == ".png" {
			continue
		}
		text := string(to.replaceUpstream(f.data))
		switch {
		case path.Ext(f.name) == ".md":
			text = linkToRepository(f.name, text, bundled, version, to)
		case f.name == composeNodeFile:
			if !strings.Contains(text, composeLocalImage) {
				return nil, fmt.Errorf("%s must contain %q", f.name, composeLocalImage)
			}
			text = strings.Replace(text, composeLocalImage, "image: ${RONDO_IMAGE:-"+to.image()+":"+version+"}\n", 1)
		case path.Dir(f.name) == "deploy/demo":
			text = demoForRelease(text)
		}
		files[i].data = []byte(text)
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
	if strings.HasPrefix(path.Base(name), "compose.override.") {
		return false // it belongs to a cluster that runs in this source tree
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
			return fs.SkipDir // such as the .secrets of a Compose cluster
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
func linkToRepository(page, text string, bundled map[string]bool, version string, to destination) string {
	return linkOrCodeBlock.ReplaceAllStringFunc(text, func(match string) string {
		parts := linkOrCodeBlock.FindStringSubmatch(match)
		file, anchor := parts[1], parts[2]
		target := path.Join(path.Dir(page), file)
		if file == "" || bundled[target] {
			return match
		}
		return "](" + to.sourceURL(version, target) + anchor + ")"
	})
}

// composeBuildSection matches the build section of a service.
var composeBuildSection = regexp.MustCompile(`(?m)^    build:.*\n(      .*\n)+`)

// demoForRelease changes a Compose file so that it does not build an image from the source tree.
func demoForRelease(text string) string {
	text = composeBuildSection.ReplaceAllString(text, "")
	return strings.ReplaceAll(text, " --build", "")
}

// composeNodeFile defines the node that all Compose files extend.
const composeNodeFile = "deploy/compose/node.yaml"

// composeLocalImage is the part of composeNodeFile that a release replaces with its published image.
const composeLocalImage = "image: ${RONDO_IMAGE:-rondo}\n    pull_policy: never # the image is not on Docker Hub\n"
