package main

import (
	"testing"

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

func TestTagNeedsAReleasedVersion(t *testing.T) {
	const changelog = "## 1.2.4 (Unreleased)\n\n## 1.2.3 (2027-01-02)\n\nFixes unreleased locks.\n"
	assert.ErrorContains(t, checkReleased(changelog, "1.2.4"), `still has the heading "## 1.2.4 (Unreleased)"`)
	assert.NoError(t, checkReleased(changelog, "1.2.3"))
}
