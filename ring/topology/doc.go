// Package topology changes the ring under load: it adds, removes and replaces nodes, and changes
// their weight or zone. It plans a change, gets a majority of the voters to agree on each step
// (package paxos), and takes the next step (ring.Phase) once every member is ready. It also adds
// nodes that ask to join, and reports whether a node can be stopped safely.
//
// Each step is one version of the ring, decided by the Members of the previous version. Before each
// step, the nodes are asked for their Progress. No decision depends on clocks being in sync.
package topology
