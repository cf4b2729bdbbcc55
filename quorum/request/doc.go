// Package request defines the types that describe a client request: the value to write, consistency
// levels, bucket settings, and the error type of all operations. The coordinator, the replica and
// package version share them. The package does no I/O and has no state.
//
//	value.go       Value, and the limits on values
//	level.go       Level: one, quorum, all, local, each
//	bucket.go      Bucket settings and BucketType
//	error.go       Error, and how a failed write may be retried
//	membership.go  Membership: this node's view of the cluster
//	user.go        the user whose share of the limits an operation uses
package request
