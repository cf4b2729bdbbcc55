// Package sysmem finds out how much memory the machine or container gives this process.
package sysmem

import (
	"io/fs"
	"math"
	"os"
	"path"
	"strconv"
	"strings"
)

// Unknown is the limit on a system that reports none. It is higher than any real limit.
const Unknown int64 = math.MaxInt64

// Limit returns the physical memory of the machine or the limit of this process's cgroup, whichever
// is less, in bytes. Other processes may share that memory. It returns Unknown on systems other
// than Linux and macOS. It is safe for concurrent use.
func Limit() int64 {
	return min(physicalMemory(), containerLimit(os.DirFS("/")))
}

// containerLimit returns the lowest memory limit of this process's cgroups and their
// ancestors, in bytes, or Unknown if there is none. root is the root of the file system.
func containerLimit(root fs.FS) int64 {
	limit := Unknown
	cgroups, _ := fs.ReadFile(root, "proc/self/cgroup") // exists only on Linux
	for line := range strings.Lines(string(cgroups)) {
		// Each line has the form ID:CONTROLLERS:PATH.
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controllers, cgroup, _ := strings.Cut(line, ":")
		switch controllers {
		case "": // cgroup v2
			limit = min(limit, cgroupLimit(root, "sys/fs/cgroup", cgroup, "memory.max"))
			limit = min(limit, cgroupLimit(root, "sys/fs/cgroup", cgroup, "memory.high")) // throttles instead of killing
		case "memory": // cgroup v1
			limit = min(limit, cgroupLimit(root, "sys/fs/cgroup/memory", cgroup, "memory.limit_in_bytes"))
		}
	}
	return limit
}

// cgroupLimit returns the lowest number in the given file of a cgroup and its ancestors, or
// Unknown. It ignores missing files: a container sees its own cgroup at the root of the
// mount, whatever path /proc reports.
func cgroupLimit(root fs.FS, mount, cgroup, file string) int64 {
	limit := Unknown
	for dir := path.Clean("/" + cgroup); ; dir = path.Dir(dir) {
		content, _ := fs.ReadFile(root, path.Join(mount, dir, file))
		if value, err := strconv.ParseInt(strings.TrimSpace(string(content)), 10, 64); err == nil {
			limit = min(limit, value)
		}
		if dir == "/" {
			return limit
		}
	}
}
