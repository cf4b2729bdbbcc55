package sysmem

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/effort"
)

// The lowest limit of the process's cgroup and its ancestors applies, in cgroup v1 and v2.
func TestContainerMemory(t *testing.T) {
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"another system": {nil, Unknown},
		"no limit": {map[string]string{
			"proc/self/cgroup": "0::/user.slice\n", "sys/fs/cgroup/user.slice/memory.max": "max\n",
		}, Unknown},
		"container": {map[string]string{
			"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "536870912\n",
		}, 512 << 20},
		"service in a slice": {map[string]string{
			"proc/self/cgroup":                                "0::/db.slice/rondo.service\n",
			"sys/fs/cgroup/db.slice/memory.max":               "1073741824\n",
			"sys/fs/cgroup/db.slice/rondo.service/memory.max": "2147483648\n",
		}, 1 << 30},
		"throttled service": {map[string]string{
			"proc/self/cgroup":                        "0::/rondo.service\n",
			"sys/fs/cgroup/rondo.service/memory.max":  "max\n",
			"sys/fs/cgroup/rondo.service/memory.high": "1073741824\n",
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
		if got := containerLimit(root); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestLimitIsInBytes(t *testing.T) {
	effort.RequireLinux(t, "the size of the memory")
	assert.Greater(t, Limit(), int64(128<<20))
	assert.Less(t, Limit(), int64(1<<46))
}
