package node

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/sysmem"
)

func TestAutoCacheSize(t *testing.T) {
	for memory, want := range map[int64]string{
		512 << 20:      "64MiB",
		1 << 30:        "128MiB",
		4_000_000_000:  "476MiB",
		16 << 30:       "2GiB",
		16 << 40:       "1TiB",
		sysmem.Unknown: "128MiB",
	} {
		assert.Equal(t, want, formatSize(autoCacheSize(memory)), "%d bytes of memory", memory)
	}
}

// The heap limit and "rondo config print" need the resolved size.
func TestLoadConfigResolvesCacheSize(t *testing.T) {
	auto := autoCacheSize(sysmem.Limit())
	for value, want := range map[string]int64{"": auto, "auto": auto, "48MiB": 48 << 20} {
		lookup := func(name string) (string, bool) { return value, name == "cache" && value != "" }
		config, err := LoadConfig("", lookup, lookup)
		require.NoError(t, err)
		assert.Equal(t, want, config.Cache, "--cache %q", value)
	}
}
