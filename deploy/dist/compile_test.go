package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// With -buildvcs=false from Go's configuration file, the binary would not know its commit.
func TestGoConfigurationFileDoesNotChangeTheBinary(t *testing.T) {
	file := filepath.Join(t.TempDir(), "env")
	require.NoError(t, os.WriteFile(file, []byte("GOFLAGS=-buildvcs=false\nGOEXPERIMENT=fieldtrack\nGOPROXY=https://proxy.example.com\n"), 0o644))
	t.Setenv("GOENV", file)
	t.Setenv("GOPROXY", "")

	b := &builder{sourceDir: "."}
	output, err := b.runGo("linux", "amd64", "env", "-json", "GOFLAGS", "GOEXPERIMENT", "GOPROXY")
	require.NoError(t, err)
	assert.JSONEq(t, `{"GOFLAGS": "", "GOEXPERIMENT": "", "GOPROXY": "https://proxy.example.com"}`, string(output))
}
