package main

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// versionHeading matches the heading of a version's section in the changelog.
func versionHeading(version string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^## ` + regexp.QuoteMeta(version) + `( .*)?$`)
}

// unreleasedNote matches a paragraph that holds only until the next release.
var unreleasedNote = regexp.MustCompile(`(?m)^\*\*Unreleased:.*(\n.+)*\n*`)

// checkReleased returns an error that names each Markdown file with an unreleasedNote.
func checkReleased(source fs.FS) error {
	var marked []string
	for _, root := range append([]string{"client"}, bundleRoots...) {
		pages, err := readTree(source, root, func(name string) bool { return path.Ext(name) == ".md" })
		if err != nil {
			return err
		}
		for _, page := range pages {
			if unreleasedNote.Match(page.data) {
				marked = append(marked, page.name)
			}
		}
	}
	if len(marked) > 0 {
		return fmt.Errorf(`notes marked "Unreleased:" remain in %s: follow the release checklist in docs/releasing.md, and tag the resulting commit`, strings.Join(marked, ", "))
	}
	return nil
}

// releaseNotes returns the section of the changelog for a version, as text for the release's page.
func releaseNotes(changelog, version string, to destination) (string, error) {
	heading := versionHeading(version).FindStringIndex(changelog)
	if heading == nil {
		return "", fmt.Errorf(`CHANGELOG.md has no section "## %s": add it, because it becomes the release notes`, version)
	}
	section, _, _ := strings.Cut(changelog[heading[1]:], "\n## ")
	section = strings.TrimSpace(section)
	if section == "" {
		return "", fmt.Errorf(`the section "## %s" of CHANGELOG.md is empty: fill it in, because it becomes the release notes`, version)
	}

	// On that page, no relative link works, and the headings have no anchors.
	section = strings.ReplaceAll(section, "](#", "](CHANGELOG.md#")
	section = linkToRepository("CHANGELOG.md", section, nil, version, to)
	return unwrap(section) + "\n", nil
}

// blockStart matches a line of Markdown that does not continue the previous one: an empty line, a
// heading, a list item, a table row, a quotation or a code fence.
var blockStart = regexp.MustCompile("^ *($|#+ |[-*] |[0-9]+\\. |[|>]|```)")

// unwrap joins the lines of each paragraph, because GitHub shows every line break in release notes.
func unwrap(markdown string) string {
	var lines []string
	inCode := false
	inParagraph := false
	for line := range strings.SplitSeq(markdown, "\n") {
		text := strings.TrimSpace(line)
		if inParagraph && !blockStart.MatchString(line) {
			lines[len(lines)-1] += " " + text
			continue
		}
		lines = append(lines, line)
		isFence := strings.HasPrefix(text, "```")
		if isFence {
			inCode = !inCode
		}
		isProse := text != "" && !strings.HasPrefix(text, "#")
		inParagraph = isProse && !inCode && !isFence
	}
	return strings.Join(lines, "\n")
}
