// Package ops implements the HTTP endpoints for operators: the state of the cluster and of this node,
// ring changes, users, read-only mode, history and manual repair.
//
// Most endpoints are methods of Service with the signature func(ctx, In) (Out, error), and know
// nothing of HTTP. LocalHandler and ClusterHandler adapt them to routes. Endpoints that stream,
// compress, or choose their status take the *call.Call instead.
//
// Files:
//
//	service.go  Service and its dependencies
//	adapter.go  LocalHandler, ClusterHandler and the conventions for input types
//	cluster.go  cluster status, health summary, read-only mode
//	backup.go   the time of the last backup, and the logs of transactions
//	jobs.go     backup and restore jobs
//	node.go     node status, data loss, hints, tombstones
//	ring.go     the ring and its changes
//	users.go    user management; sealed_users.go seals them for backups
//	history.go  metric history and events
//	repair.go   manual anti-entropy repair
package ops
