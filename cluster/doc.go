// Package cluster groups the services that concern the cluster as a whole, rather than one key or
// one node. It has no code of its own. Its subpackages fall into three groups:
//
//   - What the members agree on: paxos, topology, auth, clock and dynamotable.
//   - What is gathered from all members: health, history and watch.
//   - Work on whole buckets: purge, bulk, and for backups also backup, jobs and lineage.
//
// A package belongs here only if it fits one of these groups. Reading and writing the replicas of a key
// belongs in quorum, repairing them in antientropy, detecting failures in gossip, and serving HTTP in
// httpapi. Package node wires the services together.
package cluster
