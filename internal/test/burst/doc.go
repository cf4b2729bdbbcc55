// Package burst tests that nodes do not run out of memory under load. It sends bursts of every
// request that reads or writes values, and sustained loads, to three nodes with limited memory and
// CPU time. No node may be killed, and a light client's small requests must succeed. "make burst"
// runs it.
//
// Files:
//
//	plan_linux_test.go       the flags, the setups of the nodes, and which cells run
//	table_test.go            the requests, and the check that no route is missing
//	burst_linux_test.go      the sizes, and the bursts on healthy nodes
//	degraded_linux_test.go   bursts after restarts, and with stale, dead or returning nodes
//	sustained_linux_test.go  writers of every size, and ordinary loads that must not be refused
//	capacity_linux_test.go   how many large reads a node admits at once
//	memory_linux_test.go     what every cell asserts; peaks, kills and heap profiles
//	clients_linux_test.go    the clients of a burst, and the light client
//	cluster_linux_test.go    the nodes and their data
//	cgroup_linux_test.go     their limits
package burst
