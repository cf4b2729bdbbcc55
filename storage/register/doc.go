// Package register implements the consensus rules for the keys of linearizable buckets. Each key is
// an independent register, and every read and write of it takes effect atomically. The protocol is
// CASPaxos (Rystsov, "CASPaxos: Replicated State Machines without logs", 2018, arXiv 1802.07000),
// with one promise for all registers of a replica group instead of one for each. The package is
// pure: it uses no I/O, wall clock, goroutine or lock.
//
//   - An owner becomes the leader of a replica group when a majority of the owners has promised its
//     ballot. They reject all lower ballots from then on.
//   - The leader bases its first version of a key on the newest one in a majority, and each further
//     version on its own previous one.
//   - A version is committed once a majority has it on disk.
//
// docs/design/linearizable.md explains why this is safe, also while the ring changes.
//
// Files: ballot.go (ballots and promises), register.go (Next, the state transition), id.go
// (idempotency keys), metadata.go (the request history that each version carries), and lock.go (the
// locks of transactions).
package register
