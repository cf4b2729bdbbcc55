// Package verify implements "rondo verify", which checks a cluster's consistency guarantees under
// load and faults. It is only the user interface: the workload is in lab/verify, and the history
// checker is in lab/check.
//
// The files:
//
//	verify.go  the command and its flags
//	nodes.go   discovers the nodes and regions to test
//	view.go    live progress, with graphs on a terminal
//	report.go  the final report, as text and as JSON
package verify
