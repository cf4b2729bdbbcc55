package main

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const changelog = `# Changelog

## 1.2.30

## 1.2.3 (2027-01-02)

See the [limits](#limits) and the
[README](README.md#start).

### Limits
- One item
  on two lines
- Another

` + "```sh\nrondo dev\nrondo status\n```" + `

## 1.2.3-rc.1

A candidate.
`

func TestReleaseNotes(t *testing.T) {
	const source = "https://github.com/Some-One/Database/tree/v1.2.3/"
	want := "See the [limits](" + source + "CHANGELOG.md#limits) and the [README](" + source + "README.md#start).\n\n" +
		"### Limits\n- One item on two lines\n- Another\n\n" +
		"```sh\nrondo dev\nrondo status\n```\n"
	notes, err := releaseNotes(changelog, "1.2.3", fork)
	require.NoError(t, err)
	assert.Equal(t, want, notes)

	notes, err = releaseNotes(changelog, "1.2.3-rc.1", fork)
	require.NoError(t, err)
	assert.Equal(t, "A candidate.\n", notes)
}

func TestReleaseNeedsNotes(t *testing.T) {
	_, err := releaseNotes(changelog, "1.2.4", fork)
	assert.ErrorContains(t, err, `CHANGELOG.md has no section "## 1.2.4"`)
	_, err = releaseNotes(changelog, "1.2.30", fork)
	assert.ErrorContains(t, err, "is empty")
}

func TestTagRefusesUnreleasedNotes(t *testing.T) {
	const note = "# Title\n\n**Unreleased:** not yet.\n"
	source := fstest.MapFS{}
	for _, name := range []string{"README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "LICENSE", "docs/api/keys.md", "deploy/c.md", "client/d.md"} {
		source[name] = &fstest.MapFile{Data: []byte("Fixes unreleased locks, and explains `**Unreleased:**`.\n")}
	}
	assert.NoError(t, checkReleased(source))

	source["CHANGELOG.md"].Data = []byte(note)
	source["docs/api/keys.md"].Data = []byte(note)
	assert.ErrorContains(t, checkReleased(source), "remain in CHANGELOG.md, docs/api/keys.md:")
}
