package node

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/sysmem"
)

func TestAutoCacheSize(t *testing.T) {
	for memory, want := range map[int64]string{
		512 << 20:     "64MiB",
		1 << 30:       "128MiB",
		4_000_000_000: "476MiB",
		16 << 30:      "2GiB",
		16 << 40:      "1TiB",
	} {
		assert.Equal(t, want, formatSize(autoCacheSize(memory)), "%d bytes of memory", memory)
	}
}

// The heap limit and "rondo config print" need the resolved size.
func TestLoadConfigResolvesCacheSize(t *testing.T) {
	auto := autoCacheSize(sysmem.Limit())
	if sysmem.Limit() == sysmem.Unknown {
		auto = autoCacheSize(assumedMemory)
	}
	for value, want := range map[string]int64{"": auto, "auto": auto, "48MiB": 48 << 20} {
		lookup := func(name string) (string, bool) { return value, name == "cache" && value != "" }
		config, err := LoadConfig("", lookup, lookup)
		require.NoError(t, err)
		assert.Equal(t, want, config.Cache, "--cache %q", value)
	}
}

func TestMemorySettingSizesTheCache(t *testing.T) {
	load := func(value string) (Config, error) {
		lookup := func(name string) (string, bool) { return value, name == "memory" }
		return LoadConfig("", lookup, lookup)
	}
	config, err := load("512MiB")
	require.NoError(t, err)
	assert.EqualValues(t, 64<<20, config.Cache)

	config, err = load("1000TiB")
	require.NoError(t, err)
	assert.LessOrEqual(t, config.Memory, sysmem.Limit())

	_, err = load("1024")
	assert.ErrorContains(t, err, "--memory (RONDO_MEMORY) is 1024 bytes, but must be at least 64MiB")
}

// docs/operations/limits.md shows these sizes.
func TestStagesGrowWithTheMemory(t *testing.T) {
	for memory, wantClient := range map[int64]string{512 << 20: "46MiB", 1 << 30: "96MiB", 4 << 30: "432MiB", 1 << 40: "1GiB"} {
		stages := newStages(memory, autoCacheSize(memory))
		assert.Equal(t, wantClient, formatSize((stages.Client.Size()+1024)>>20<<20), "%d bytes of memory", memory)

		total := autoCacheSize(memory) + 3*int64(memtableSize(memory))
		for _, stage := range []*budget.Stage{stages.Bulk, stages.Client, stages.Coordinator, stages.Finish, stages.Replica, stages.Store} {
			total += stage.Size()
		}
		assert.LessOrEqual(t, total, memory*3/5, "%d bytes of memory", memory)
	}
}

func TestOversizedCacheLeavesMemoryForRequests(t *testing.T) {
	stages := newStages(1<<30, 4<<30)
	assert.GreaterOrEqual(t, stages.Client.Size(), int64(31<<20))
}
