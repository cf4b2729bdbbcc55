package serve

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestHeapKeepsAdviceForHugePages(t *testing.T) {
	if _, err := os.Stat("/sys/kernel/mm/transparent_hugepage"); err != nil {
		t.Skip("the kernel has no transparent huge pages")
	}
	const bytes = 64 << 20
	preferHugePages(bytes)

	smaps, err := os.ReadFile("/proc/self/smaps")
	require.NoError(t, err)
	advised := 0
	for _, mapping := range regexp.MustCompile(`(?ms)^Size: +(\d+) kB.*?^VmFlags:(.*?)$`).FindAllStringSubmatch(string(smaps), -1) {
		kibibytes, err := strconv.Atoi(mapping[1])
		require.NoError(t, err)
		if strings.Contains(mapping[2], " hg") {
			advised += kibibytes << 10
		}
	}
	assert.GreaterOrEqual(t, advised, bytes)
}

func TestWhichNodesWantHugePages(t *testing.T) {
	assert.True(t, wantsHugePages(2<<30, ""))
	assert.True(t, wantsHugePages(2<<30, "disablethp=0"))
	assert.False(t, wantsHugePages(1<<30, ""), "little memory")
	assert.False(t, wantsHugePages(2<<30, "gctrace=1,disablethp=1"))
}
