// Package provision creates the buckets and users that a node's settings declare.
//
// Every node applies its own copy of the file at every start, and the copies may differ. The layout
// therefore has a ledger of the buckets, users and grants that any node has ever applied, on which the
// members agree as on all other settings.
//
// Invariants:
//
//   - Each bucket, user and grant is applied at most once in the life of a cluster, so whatever an
//     operator does to it afterward stays in effect.
//   - Nothing is removed. The settings of an existing bucket and the password of an existing user
//     never change.
//   - Buckets are created before the users who may write to them, unless they are skipped.
//   - A bad entry is skipped as a whole and reported, and can be applied later. The node refuses the
//     keys of a skipped bucket until that exists.
//   - A node that finds its whole file in the ledger proposes nothing, and needs no majority.
//
// Files:
//
//	file.go         reading and validating the files
//	ledger.go       the record of what was applied
//	provisioner.go  applying what is missing
package provision
