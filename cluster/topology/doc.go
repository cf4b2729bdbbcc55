// Package topology changes the ring under load: it adds, removes and replaces nodes, and changes
// their weight or zone. It plans a change, gets a majority of the voters to agree on each step
// (package paxos), and takes the next step (ring.Phase) once every member is ready. It also adds
// nodes that ask to join, removes members that stay dead, and reports whether a node can be stopped
// safely.
//
// Each step is one version of the ring, chosen by the voters of the previous version. Before each
// step, the nodes are polled for their Progress. There is no leader: any member may propose the next
// step, and members take turns only to avoid preempting each other. No decision depends on
// synchronized clocks.
//
// # Files
//
//   - config.go: Config, the interfaces to the rest of the node, and errors
//   - manager.go: Manager, and the operator calls PlanChange, StartChange and CancelChange
//   - view.go: a snapshot of the cluster as this node sees it
//   - plan.go, regions.go: validate a requested change, and build its first layout
//   - dead_members.go: refusing a change that a dead member would block, and what to run instead
//   - forecast.go, risk.go, data_loss.go: what a plan reports: data movement, redundancy, risks
//   - consensus.go: proposing and adopting layouts with Paxos
//   - drive.go, roles.go: the loop that advances a change, and the conditions for each step
//   - join.go: autoJoiner, for automatic joins and replacements
//   - rename.go: members that are restarted under a new name
//   - auto_remove.go, auto_remove_rules.go: autoRemover, for automatic removal of dead members
//   - failover.go: forced failover, without a majority of the voters
//   - rebuild.go, rebuild_text.go: the forced failover that replaces a lost majority with new nodes
//   - vote_recovery.go: voteRecovery, by which a node that has lost data regains its Paxos vote
//   - settings.go: agreeing on bucket settings and other cluster-wide settings
//   - history.go: how a proposer learns a result that it has missed
//   - status.go, status_text.go, bucket_sizes.go, safe_to_stop.go: reports for operators
//   - methods.go, wire.go: calls between managers, and their messages
//   - text.go, advice.go: formatting helpers for messages, and the requests that they recommend
package topology
