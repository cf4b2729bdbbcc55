// Package examples reads the commands of the README, the tutorial and the runbook, for the tests that
// run them. People paste from these pages, and an interactive zsh has no comments, so the expected
// output is not among the commands: a block of the language "text" shows the output of the "sh" block
// before it.
//
// e2e.TestReadme, e2e.TestTutorial, deploy.TestReadmeCompose, deploy.TestRunbook and
// deploy.TestOneNodePerHost run the blocks, and fail if they would leave one out.
package examples

import (
	"fmt"
	"regexp"
	"strings"
)

// Block is a block of shell commands. Its lines end with line breaks.
type Block struct {
	Heading  string // the last one of the second or a lower level before the block, or ""
	Commands string
	Output   string // as the page shows it, or ""
}

// Parse returns the blocks of a Markdown text. It returns an error for a code block that no test would
// run or compare: one that is indented or in another language, or output that follows no commands.
func Parse(markdown string) ([]Block, error) {
	var (
		blocks        []Block
		heading       string
		content       *string // receives the lines of the open code block; nil in prose
		afterCommands bool    // only empty lines have followed the last "sh" block
	)
	for line := range strings.Lines(markdown) {
		text := strings.TrimSuffix(line, "\n")
		switch {
		case content != nil && text == "```":
			content = nil
		case content != nil:
			*content += line
		case text == "```sh":
			blocks = append(blocks, Block{Heading: heading})
			content = &blocks[len(blocks)-1].Commands
			afterCommands = true
		case text == "```text" && afterCommands:
			content = &blocks[len(blocks)-1].Output
			afterCommands = false
		case strings.Contains(text, "```"):
			return nil, fmt.Errorf("no test runs the block %q under %q: use sh for commands, and text directly after them for their output, without indentation", text, heading)
		case strings.HasPrefix(text, "##"):
			heading = strings.TrimLeft(text, "# ")
			afterCommands = false
		case text != "":
			afterCommands = false
		}
	}
	if content != nil {
		return nil, fmt.Errorf("the block under %q does not end", heading)
	}
	return blocks, nil
}

// Join returns one block with the commands and the output of all blocks, and without a heading.
func Join(blocks []Block) Block {
	var joined Block
	for _, block := range blocks {
		joined.Commands += block.Commands
		joined.Output += block.Output
	}
	return joined
}

// Section joins the blocks that have this heading.
func Section(blocks []Block, heading string) Block {
	var section []Block
	for _, block := range blocks {
		if block.Heading == heading {
			section = append(section, block)
		}
	}
	return Join(section)
}

// CheckOutput returns an error unless printed contains the block's output, in order. "…" and line
// breaks match any text.
func (b Block) CheckOutput(printed string) error {
	rest := printed
	for _, part := range strings.FieldsFunc(b.Output, func(r rune) bool { return r == '…' || r == '\n' }) {
		_, after, found := strings.Cut(rest, part)
		if !found {
			return fmt.Errorf("printed no %q where the page shows it:\n%s\n%s", part, b.Commands, printed)
		}
		rest = after
	}
	return nil
}

var markedOutput = regexp.MustCompile("```\n\n```text\n((?:→ .*\n)+)```\n(\n```sh\n)?")

// InlineOutput turns the output blocks of a guide, whose lines begin with "→", into comments in the
// shell block before them, as the examples in other languages have. Shell blocks that only such output
// separates become one.
func InlineOutput(markdown string) string {
	return markedOutput.ReplaceAllStringFunc(markdown, func(text string) string {
		match := markedOutput.FindStringSubmatch(text)
		comments := strings.ReplaceAll(match[1], "→", "# →")
		if match[2] != "" {
			return comments
		}
		return comments + "```\n"
	})
}
