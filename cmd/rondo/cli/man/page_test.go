package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli"
	"github.com/rondodb/rondo/node"
)

func TestSettingsAreGrouped(t *testing.T) {
	serve, _, err := cli.Commands().Find([]string{"serve"})
	require.NoError(t, err)
	subsections := map[string]string{}
	for _, text := range strings.Split(page(serve, "0.1.0", "2026-01-31"), "\n.SS ")[1:] {
		title, body, _ := strings.Cut(text, "\n")
		subsections[title] = body
	}
	for _, setting := range node.Settings() {
		assert.Contains(t, subsections[setting.Group], ".B\n"+escapeCharacters("--"+setting.Name))
	}
}
