package dev

import (
	"io"
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestEnvironmentOfTheImageIsAccepted(t *testing.T) {
	dockerfile, err := os.ReadFile("../../../../deploy/Dockerfile")
	require.NoError(t, err)
	definitions := regexp.MustCompile(`(?m)^(?:ENV)? +(RONDO_\w+)=(\S+)`).FindAllStringSubmatch(string(dockerfile), -1)
	require.NotEmpty(t, definitions)
	for _, definition := range definitions {
		t.Setenv(definition[1], definition[2])
	}
	s := &shell.Session{Stderr: io.Discard, Env: os.LookupEnv}
	flags := New(s).Flags()
	var opts options

	require.NoError(t, opts.readSettings(s, flags))
	assert.Empty(t, opts.settings)

	t.Setenv("RONDO_DEV_EXPOSE", "")
	require.NoError(t, opts.readSettings(s, flags))

	t.Setenv("RONDO_HTTP", "0.0.0.0:8080")
	assert.ErrorContains(t, opts.readSettings(s, flags), "unset RONDO_HTTP")
}

func TestExposedNodesAlsoTrustThePlayground(t *testing.T) {
	for given, want := range map[string]string{"": "127.0.0.1", "10.0.0.0/8": "10.0.0.0/8,127.0.0.1"} {
		opts := options{expose: true, settings: map[string]string{"RONDO_TRUSTED_PROXIES": given}}
		variables, err := opts.nodeVariables()
		require.NoError(t, err)
		assert.Equal(t, want, variables["RONDO_TRUSTED_PROXIES"])
	}
}
