package examples

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var pages = []string{"README.md", "docs/tutorial.md", "docs/operations/runbook.md", "docs/operations/outages.md"}

func readBlocks(t *testing.T, page string) []Block {
	t.Helper()
	text, err := os.ReadFile("../../../" + page)
	require.NoError(t, err)
	blocks, err := Parse(string(text))
	require.NoError(t, err, page)
	require.NotEmpty(t, blocks, page)
	return blocks
}

func TestPagesHaveOnlyBlocksThatTestsRun(t *testing.T) {
	for _, page := range pages {
		for _, block := range readBlocks(t, page) {
			assert.NotEmpty(t, block.Heading, "%s: the tests run sections, but this block is in none:\n%s", page, block.Commands)
		}
	}
}

var shellBlock = regexp.MustCompile("(?ms)^ *```(?:sh|bash|shell)\n(.*?)^ *```$")

// commandsByPage returns the shell blocks of every Markdown file that has any, as one script.
func commandsByPage(t *testing.T) map[string]string {
	t.Helper()
	tree := os.DirFS("../../..")
	commands := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "client/*/*.md", "deploy/*.md", "deploy/*/*/*.md"} {
		names, err := fs.Glob(tree, pattern)
		require.NoError(t, err)
		for _, name := range names {
			text, err := fs.ReadFile(tree, name)
			require.NoError(t, err)
			for _, block := range shellBlock.FindAllStringSubmatch(string(text), -1) {
				commands[name] += block[1]
			}
		}
	}
	require.Greater(t, len(commands), 50, "pages with shell blocks")
	return commands
}

func TestPagesHaveNoComments(t *testing.T) {
	comment := regexp.MustCompile(`(^|\s)#.*`)
	for page, commands := range commandsByPage(t) {
		assert.Empty(t, comment.FindAllString(commands, -1), "%s: an interactive zsh has no comments", page)
	}
}

func TestInlineOutput(t *testing.T) {
	page := "```sh\na\n```\n\n```text\n→ 1\n→ 2\n```\n\n```sh\nb\n```\n\n```text\n→ 3\n```\n"
	assert.Equal(t, "```sh\na\n# → 1\n# → 2\nb\n# → 3\n```\n", InlineOutput(page))
}

// parse is Parse for a text with ~~~ as its fences, because a raw string cannot contain backquotes.
func parse(text string) ([]Block, error) {
	return Parse(strings.ReplaceAll(text, "~~~", "```"))
}

func TestParse(t *testing.T) {
	blocks, err := parse(`# Title
## One
~~~sh
a
b
~~~

~~~text
## c
~~~
~~~sh
d
~~~
### Two
~~~sh
e
~~~`)
	require.NoError(t, err)
	assert.Equal(t, []Block{{"One", "a\nb\n", "## c\n"}, {"One", "d\n", ""}, {"Two", "e\n", ""}}, blocks)
	assert.Equal(t, Block{Commands: "a\nb\nd\n", Output: "## c\n"}, Section(blocks, "One"))
}

func TestParseRefusesBlocksThatNoTestRuns(t *testing.T) {
	for name, text := range map[string]string{
		"another language":   "~~~python\na\n~~~\n",
		"no language":        "~~~\na\n~~~\n",
		"indented":           "1. Run:\n   ~~~sh\n   a\n   ~~~\n",
		"only output":        "~~~text\na\n~~~\n",
		"output after prose": "~~~sh\na\n~~~\nThen:\n~~~text\nb\n~~~\n",
		"no end":             "~~~sh\na\n",
	} {
		_, err := parse(text)
		assert.Error(t, err, name)
	}
}

func TestCheckOutput(t *testing.T) {
	block := Block{Output: "{a…b}\nc\n"}
	assert.NoError(t, block.CheckOutput("x {a, b} c"))
	assert.Error(t, block.CheckOutput("{a, b}"), "a missing line")
	assert.Error(t, block.CheckOutput("c {a, b}"), "another order")
}
