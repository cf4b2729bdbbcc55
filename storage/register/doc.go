// Package register has the rules by which the keys of linearizable buckets change: each key is a
// register of its own, and every read and write of it takes effect at one moment. It follows
// CASPaxos (Rystsov, "CASPaxos: Replicated State Machines without logs", 2018, arXiv 1802.07000),
// with one promise for all registers of a replica group instead of one for each. It is pure: no
// I/O, clock, goroutine or lock.
//
//   - An owner becomes the holder of a replica group by a ballot that a majority of the owners has
//     promised to it: they refuse all lower ones from then on.
//   - The holder builds each version on the newest one of a majority, and then on its own.
//   - A version counts once a majority has it on disk.
//
// docs/design/linearizable.md explains why this is safe, also while the ring changes.
package register
