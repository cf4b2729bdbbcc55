package sysmem

import (
	"fmt"
	"os"
	"syscall"
)

// physicalMemory prefers /proc/meminfo, which is where LXC shows the limit of a container.
func physicalMemory() int64 {
	content, _ := os.ReadFile("/proc/meminfo") // systemd's ProcSubset=pid hides it
	var kibibytes int64
	if _, err := fmt.Sscanf(string(content), "MemTotal: %d kB", &kibibytes); err == nil {
		return kibibytes << 10
	}

	var info syscall.Sysinfo_t
	if err := syscall.Sysinfo(&info); err != nil {
		return Unknown
	}
	return int64(info.Totalram) * int64(info.Unit)
}
