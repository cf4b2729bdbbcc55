package arch

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	// markdownLink captures the target of an inline link or image.
	markdownLink = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	// markdownHeading captures the text of a heading.
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	// fencedBlock matches a code block, whose lines are neither headings nor links.
	fencedBlock = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	// docsPath matches a page of the documentation, with an optional anchor, in a source file.
	docsPath = regexp.MustCompile(`\bdocs/[\w/-]+\.md(#[\w-]+)?`)
)

// Every relative link in a Markdown file points to a file that exists, and to a heading that exists
// if it has an anchor.
func TestMarkdownLinksResolve(t *testing.T) {
	tree := os.DirFS(root)
	checked := 0
	for _, page := range filesWithExtension(t, tree, ".md") {
		prose := fencedBlock.ReplaceAllString(readText(t, tree, page), "")
		for _, match := range markdownLink.FindAllStringSubmatch(prose, -1) {
			link := match[1]
			if strings.Contains(link, ":") {
				continue // an absolute URL
			}
			file, anchor, _ := strings.Cut(link, "#")
			target := page
			if file != "" {
				target = path.Join(path.Dir(page), file)
			}
			assert.NoError(t, resolveLink(tree, target, anchor), "%s links to %s", page, link)
			checked++
		}
	}
	if checked < 100 {
		t.Errorf("found only %d links, want at least 100", checked)
	}
}

// Comments, messages and alert runbook URLs name only documentation pages and headings that exist.
func TestDocsPathsInSourceResolve(t *testing.T) {
	tree := os.DirFS(root)
	checked := 0
	for _, source := range filesWithExtension(t, tree, ".go", ".yaml", ".yml", ".json") {
		for _, link := range docsPath.FindAllString(readText(t, tree, source), -1) {
			file, anchor, _ := strings.Cut(link, "#")
			assert.NoError(t, resolveLink(tree, file, anchor), "%s names %s", source, link)
			checked++
		}
	}
	if checked < 10 {
		t.Errorf("found only %d paths, want at least 10", checked)
	}
}

// resolveLink returns an error if file does not exist, or if anchor is set and matches no heading.
func resolveLink(tree fs.FS, file, anchor string) error {
	if anchor == "" {
		_, err := fs.Stat(tree, file)
		return err
	}
	text, err := fs.ReadFile(tree, file)
	if err != nil {
		return err
	}
	if !slices.Contains(headingAnchors(string(text)), anchor) {
		return fmt.Errorf("%s has no such heading", file)
	}
	return nil
}

// headingAnchors returns the anchors that GitHub generates for the headings of a Markdown page.
func headingAnchors(page string) []string {
	var anchors []string
	occurrences := map[string]int{}
	for _, match := range markdownHeading.FindAllStringSubmatch(fencedBlock.ReplaceAllString(page, ""), -1) {
		anchor := strings.Map(anchorRune, markdownLink.ReplaceAllString(match[1], ""))
		earlier := occurrences[anchor]
		occurrences[anchor]++
		if earlier > 0 {
			anchor = fmt.Sprintf("%s-%d", anchor, earlier)
		}
		anchors = append(anchors, anchor)
	}
	return anchors
}

// anchorRune maps a character of a heading to its form in an anchor, or to -1 if it is dropped.
func anchorRune(r rune) rune {
	switch {
	case r == ' ' || r == '-':
		return '-'
	case r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
		return unicode.ToLower(r)
	}
	return -1
}

// filesWithExtension lists the files that have one of the extensions, outside hidden directories.
func filesWithExtension(t *testing.T, tree fs.FS, extensions ...string) []string {
	t.Helper()
	var files []string
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && name != "." && strings.HasPrefix(entry.Name(), ".") {
			return fs.SkipDir
		}
		if name == "bin" {
			return fs.SkipDir // it may hold a site that was built from older pages
		}
		if !entry.IsDir() && slices.Contains(extensions, path.Ext(name)) {
			files = append(files, name)
		}
		return nil
	})
	require.NoError(t, err)
	return files
}

func readText(t *testing.T, tree fs.FS, name string) string {
	t.Helper()
	text, err := fs.ReadFile(tree, name)
	require.NoError(t, err)
	return string(text)
}
