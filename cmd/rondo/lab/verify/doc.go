// Package verify puts load on a cluster while somebody breaks it, and then judges the cluster by
// the outcome.
//
// Clients write unique values, with the contexts that they were given. They record each operation
// with its outcome: done, certainly not done, or unknown. A client never repeats a write whose
// outcome is unknown, and goes on under a new name. When the faults are over, every key is read
// through every node, and from each replica alone. Package check compares what was read with what
// was acknowledged.
//
// The package needs only the HTTP API, and uses only package time for clocks, so it works in
// virtual time and over an in-memory network.
package verify
