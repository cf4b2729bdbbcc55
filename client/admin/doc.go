// Package admin wraps the operator endpoints of the HTTP API, which the public package client does
// not cover. Each function sends one request through a client.Client, so failover, authentication
// and errors work as they do there: an error response is returned as a *client.Error.
//
// Unlike package client, it is not stable: it exists for the rondo command, and any release may
// change it.
//
// The files:
//
//	request.go  encodes requests and decodes responses
//	node.go     health, status, hints, tombstones and repair of one node
//	cluster.go  members, metrics history, events, backups and read-only mode
//	ring.go     the ring and its changes
//	buckets.go  bucket settings, listings and bulk deletes
//	users.go    users and passwords
package admin
