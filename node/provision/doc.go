// Package provision applies the buckets and users that a node's settings declare.
//
// Every node applies its own copy of the files, and the copies may differ. The layout therefore has a
// ledger of what has been applied, and of what each member's files say, on which the members agree as on
// all other settings.
//
// Invariants:
//
//   - Only a change of the files changes anything, so whatever an operator does with the API stays in
//     effect until the same thing is edited.
//   - An edit takes effect at the first node that starts with it. A return to an earlier version may be an
//     outdated copy, and waits for the other members. A password is never applied twice.
//   - Only users and grants that files have created are removed. A bucket is created at most once, and
//     never dropped.
//   - Buckets are created before the users who may write to them, unless they are skipped.
//   - A bad entry is skipped as a whole and reported, and can be applied later. The node refuses the
//     keys of a skipped bucket until that exists.
//   - A node whose files are unchanged proposes nothing, and needs no majority.
//
// Files:
//
//	file.go         reading and validating the files
//	json.go         reading a file that is JSON
//	ledger.go       the record of what was applied
//	versions.go     telling an edit from an outdated copy
//	users.go        what an edit does to users
//	buckets.go      what an edit does to a bucket's settings
//	provisioner.go  applying the files
package provision
