//go:build !unix

package node

import "time"

// cpuTime returns 0. CPU time is read with getrusage, which only Unix systems have, so the metrics
// history shows no CPU usage on other platforms.
func cpuTime() time.Duration { return 0 }
