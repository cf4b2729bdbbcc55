//go:build system

package burst

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	cpuPeriod  = 100_000 // microseconds; the default of the kernel and of Kubernetes
)

// cgroup limits the memory and the CPU time of one node.
type cgroup struct {
	isV1      bool
	memoryDir string
	cpuDir    string // differs from memoryDir only in cgroup v1
}

// newCgroup returns a cgroup with a memory limit in bytes, and without swap.
func newCgroup(t *testing.T, memory int64) cgroup {
	var g cgroup
	limitFile := "memory.max"
	swapFile := "memory.swap.max"
	if _, err := os.Stat(cgroupRoot + "/memory/memory.limit_in_bytes"); err == nil {
		g.isV1 = true
		g.memoryDir = newCgroupDir(t, cgroupRoot+"/memory")
		g.cpuDir = newCgroupDir(t, cgroupRoot+"/cpu")
		limitFile = "memory.limit_in_bytes"
		swapFile = "memory.swappiness"
	} else {
		g.memoryDir = newCgroupDir(t, cgroupRoot)
		g.cpuDir = g.memoryDir
	}
	setLimit(t, filepath.Join(g.memoryDir, limitFile), strconv.FormatInt(memory, 10))
	_ = os.WriteFile(filepath.Join(g.memoryDir, swapFile), []byte("0"), 0) // a kernel without swap lacks the file
	return g
}

func newCgroupDir(t *testing.T, parent string) string {
	dir, err := os.MkdirTemp(parent, "rondo-burst-")
	if err != nil {
		effort.Missing(t, "needs root, to create a cgroup: "+err.Error())
	}
	t.Cleanup(func() {
		assert.NoError(t, poll.Wait(waitLimit, pollInterval, func() error { return os.Remove(dir) }))
	})
	return dir
}

func setLimit(t *testing.T, file, value string) {
	if _, err := os.Stat(file); err != nil {
		effort.Missing(t, "needs the memory and cpu controllers of cgroups: "+err.Error())
	}
	require.NoError(t, os.WriteFile(file, []byte(value), 0))
}

// commandPrefix returns a command that runs its arguments in the cgroup.
func (g cgroup) commandPrefix() []string {
	const script = `echo $$ > "$0/cgroup.procs" && echo $$ > "$1/cgroup.procs" && shift && exec "$@"`
	return []string{"sh", "-c", script, g.memoryDir, g.cpuDir}
}

// limitCPU sets the CPU limit. 0 removes it.
func (g cgroup) limitCPU(t *testing.T, cores float64) {
	file := "cpu.max"
	quota := "max"
	if g.isV1 {
		file = "cpu.cfs_quota_us"
		quota = "-1"
	}
	if cores > 0 {
		quota = strconv.Itoa(int(cores * cpuPeriod))
	}
	setLimit(t, filepath.Join(g.cpuDir, file), quota)
}

// kills returns how many processes of the cgroup the kernel has killed for lack of memory.
func (g cgroup) kills() int {
	if g.isV1 {
		return readNumber(filepath.Join(g.memoryDir, "memory.oom_control"), "oom_kill ")
	}
	return readNumber(filepath.Join(g.memoryDir, "memory.events"), "oom_kill ")
}

// readNumber returns the number that follows a label in a file of the kernel, or 0 if there is none.
func readNumber(file, label string) int {
	text, _ := os.ReadFile(file)
	_, rest, _ := strings.Cut(string(text), label)
	var number int
	_, _ = fmt.Sscan(rest, &number)
	return number
}
