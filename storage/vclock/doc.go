// Package vclock implements vector clocks, which determine whether one version of a key supersedes
// another or is concurrent with it. It defines objects with siblings and tombstones, their merge,
// their canonical encoding, and the context tokens that clients hold. A clock is a version vector
// with a dot cloud. The package is pure: it uses no I/O, wall clock, goroutine or lock.
//
// An object is a dotted version vector set (Gonçalves, Almeida, Baquero, Fonte: "Scalable and
// Accurate Causality Tracking for Eventually Consistent Stores", DAIS 2014). The invariants are:
//
//   - A write with a context drops exactly the siblings that the context covers.
//   - Merge is commutative, associative and idempotent, and keeps exactly the siblings that no known
//     write has superseded.
//   - The encoding is canonical: replicas that hold the same object hold the same bytes, so they can
//     compare digests.
//
// Files: clock.go (Dot, Clock), object.go (Sibling, Object, MergeObjects), context.go (Context),
// precedence.go (restored versions), majority.go (versions that needed a majority), token.go
// (TokenCodec), and encode.go (the binary format).
package vclock
