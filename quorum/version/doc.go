// Package version holds the rules that turn the stored object of a key and a client's write into
// the new object. It does no I/O. The coordinator runs [Write.Apply] inside the local store's
// atomic update of the key, and then replicates the result.
//
// There is one rule for each bucket type:
//
//	siblings.go  siblings and last-write-wins buckets: dotted version vectors (Preguiça et al.,
//	             "Dotted Version Vectors", 2010; see package vclock)
//	document.go  merge buckets: JSON documents as CRDTs (see package document)
//	register.go  linearizable buckets: the change function of CASPaxos (see package register)
//	restore.go   restores that must not replace a write
//	visible.go   what readers see of a stored object
//	doubt.go     requests that fail because the clocks disagree on an expiry
//
// # Invariants
//
//   - A failed Apply changes nothing.
//   - A new version is timestamped later than everything that it replaces, whatever the clocks say.
//   - The context returned to a writer never covers a sibling that the writer has not seen and that
//     is still stored.
package version
