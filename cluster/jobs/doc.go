// Package jobs runs backups and restores inside the cluster: on request and on a schedule, one at a
// time, each on one node. Package bulk does the copying.
//
// The jobs are recorded in a part of the layout, so the members agree on them and any node can report
// them. The node that runs a job, its runner, holds a lease that it renews by changing the record. If
// the record stops changing, another node restarts a backup, or marks a restore as interrupted. Leases
// are measured with monotonic clocks. docs/design/backup.md explains the design.
//
// # Files
//
//	manager.go       Manager, and the loop that decides what this node does next
//	state.go         the agreed state and its transitions
//	schedule.go      when a backup is due
//	requests.go      starting, cancelling and reporting jobs
//	runner.go        runs one job under a lease
//	work.go          the backup, the restore and the deletion themselves
//	inspection.go    watches the location for damage and loss, and renews its ownership
//	access_check.go  checks that this node can read the location, and finds the last backup there
//	location.go      protects against a location that hangs, or that the nodes do not share
package jobs
