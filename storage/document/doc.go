// Package document merges JSON objects that several clients change concurrently. Changes of
// different fields all survive. Among concurrent changes of one field, the later one wins, on every
// node. Additions to a number never count twice, and are not lost unless PruneRemovedSums is called
// too early.
//
// A Document is a state-based CRDT: Join is commutative, associative and idempotent, so it does not
// matter in which order nodes receive versions, or how often. It combines two known designs (Shapiro
// et al., "A comprehensive study of Convergent and Commutative Replicated Data Types", 2011):
//
//   - Each field is a multi-value register that keeps all concurrent assignments, and shows the
//     newest. An assignment is dropped if the other replica has seen its version and no longer has it,
//     as in an observed-remove set (section 3.3.5). So removed fields leave no tombstones.
//   - Each number is a counter with a sum for each actor (section 3.1.3). An assignment or a removal
//     records the sums that it has observed. So it resets the counter, and concurrent additions still
//     count. Once every replica has the removal, PruneRemovedSums drops these records.
//
// Files: document.go (Document, Join, reading), change.go (Put, Patch, Clear), addition.go ($add and
// its bounds), counter.go (concurrent additions), integer.go (their exact total), expiry.go (contents
// that have expired), collected.go (interaction with garbage collection), parse.go (JSON input), encode.go
// (the binary format), indexed.go (values for secondary indexes), and memory.go (the limit on decoded
// documents).
package document
