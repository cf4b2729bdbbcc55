package serve

import (
	"math"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
)

func TestMaxProcs(t *testing.T) {
	assert.Equal(t, 2+diskProcs, maxProcs(2, ""), "two processors")
	assert.Equal(t, 3, maxProcs(3, "3"), "GOMAXPROCS=3")
}

// The lowest limit of the process's cgroup and its ancestors applies, in cgroup v1 and v2.
func TestContainerMemory(t *testing.T) {
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"another system": {nil, math.MaxInt64},
		"no limit": {map[string]string{
			"proc/self/cgroup": "0::/user.slice\n", "sys/fs/cgroup/user.slice/memory.max": "max\n",
		}, math.MaxInt64},
		"container": {map[string]string{
			"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "536870912\n",
		}, 512 << 20},
		"service in a slice": {map[string]string{
			"proc/self/cgroup":                                "0::/db.slice/rondo.service\n",
			"sys/fs/cgroup/db.slice/memory.max":               "1073741824\n",
			"sys/fs/cgroup/db.slice/rondo.service/memory.max": "2147483648\n",
		}, 1 << 30},
		"version 1, container": {map[string]string{
			"proc/self/cgroup": "5:cpu:/docker/ab\n4:memory:/docker/ab\n0::/\n",

			"sys/fs/cgroup/memory/memory.limit_in_bytes": "268435456\n",
		}, 256 << 20},
	} {
		root := fstest.MapFS{}
		for path, text := range c.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := containerMemoryLimit(root); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestHeapLimit(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct{ lasting, cache, container, want int64 }{
		{50 * mib, 128 * mib, math.MaxInt64, 400 * mib},
		{2000 * mib, 128 * mib, math.MaxInt64, 4000 * mib},
		{50 * mib, 0, 300 * mib, 240 * mib},
		{50 * mib, 112 * mib, 512 * mib, 320 * mib},
		{50 * mib, 1000 * mib, 1000 * mib, 400 * mib},
		{2000 * mib, 500 * mib, 3000 * mib, 2000 * mib},
	} {
		assert.Equal(t, c.want, heapLimit(c.lasting, c.cache, c.container), "%+v", c)
	}
}

// Memory allocated during startup counts as baseline; spikes of less than a minute do not.
func TestBaselineHeap(t *testing.T) {
	alive := []int64{1, 600, 900, 800}
	assert.Equal(t, int64(600), baselineHeap(alive), "in the first minute")
	for range samplesPerMinute {
		alive = append(alive, 700, 900)
	}
	assert.Equal(t, int64(700), baselineHeap(alive), "later")
}
