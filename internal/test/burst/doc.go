// Package burst tests that nodes do not run out of memory under bursts of requests. It sends bursts
// of every request that reads or writes values to three nodes with 1 GiB each. No node may be
// killed, and another user's small requests must succeed. "make burst" runs it.
//
// Files:
//
//	table_test.go          the requests, and the check that no route is missing
//	burst_linux_test.go    the sizes, CI's sample, and what each cell asserts
//	degraded_linux_test.go  bursts after restarts, and with stale or dead nodes
//	clients_linux_test.go  the clients of a burst, and the light client
//	cluster_linux_test.go  the nodes, their cgroups and their data
package burst
