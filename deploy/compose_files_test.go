package deploy_test

import (
	"fmt"
	"hash/crc32"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Docker would mount an empty directory in place of a missing file.
func TestComposeMountsExistingFiles(t *testing.T) {
	mounts := regexp.MustCompile(`(\./\w[\w./-]+):\S+:ro`).FindAllStringSubmatch(read(t, "compose.yaml"), -1)
	require.NotEmpty(t, mounts)
	for _, mount := range mounts {
		assert.FileExists(t, mount[1])
	}
}

// Compose recreates a container when its labels change, but not when a mounted file does.
func TestComposeLabelMatchesHAProxyConfig(t *testing.T) {
	checksum := crc32.ChecksumIEEE([]byte(read(t, "compose/haproxy.cfg")))
	assert.Contains(t, read(t, "compose.yaml"), fmt.Sprintf(`rondo.config-crc32: "%08x"`, checksum))
}

// The nodes read all of .env. A variable that is meant for Compose would look like a misspelled
// setting, and changing it would restart them all.
func TestComposeHidesItsVariablesFromNodes(t *testing.T) {
	text := read(t, "compose.yaml") + read(t, "compose/node.yaml")
	variables := regexp.MustCompile(`\$\{(\w+):?-`).FindAllStringSubmatch(text, -1)
	require.NotEmpty(t, variables)
	for _, variable := range variables {
		if variable[1] != "RONDO_FOUNDERS" { // a setting of the nodes
			assert.Contains(t, text, " "+variable[1]+`: ""`)
		}
	}
}
