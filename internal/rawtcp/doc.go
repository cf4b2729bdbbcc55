// Package rawtcp reduces the CPU cost of TCP reads and writes on Linux, by making their system
// calls without notifying the Go scheduler.
//
// Package net announces each read and write as a system call that may block, although its sockets are
// non-blocking. If the process has just been idle, that wakes the runtime's monitor thread (sysmon),
// which then polls every 20 µs and hands the caller's processor to another thread. A process that
// alternates between short bursts of work and waiting for the network pays this for every burst.
// docs/design/performance.md states the cost.
//
// Only the system call differs. Waiting, deadlines and closing remain the work of package net.
//
// The monitor thread also preempts goroutines that compute for long, so it must not sleep through a busy
// period. This package delays its wakeup by at most 50 ms.
package rawtcp
