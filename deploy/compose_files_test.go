package deploy_test

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Docker would mount an empty directory in place of a missing file.
func TestComposeMountsExistingFiles(t *testing.T) {
	for _, file := range []string{"compose.yaml", "compose.secure.yaml"} {
		mounts := regexp.MustCompile(`(\./[\w./-]+):\S+:ro`).FindAllStringSubmatch(read(t, file), -1)
		require.NotEmpty(t, mounts, file)
		for _, mount := range mounts {
			assert.FileExists(t, mount[1], file)
		}
	}
}

// TestRunbook runs only the secured configuration.
func TestComposeScrapesDifferOnlyInCredentials(t *testing.T) {
	credentials := regexp.MustCompile(`(?m)^    (scheme|basic_auth|tls_config):.*\n|\.secure`)
	assert.Equal(t, credentials.ReplaceAllString(read(t, "compose/prometheus.secure.yml"), ""), read(t, "compose/prometheus.yml"))
}
