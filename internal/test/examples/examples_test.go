package examples

import (
	"os"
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

func TestPagesHaveNoComments(t *testing.T) {
	for _, page := range pages {
		for _, block := range readBlocks(t, page) {
			assert.NotContains(t, block.Commands, "#", "%s: an interactive zsh has no comments", page)
		}
	}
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
