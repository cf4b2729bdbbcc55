// Package kv implements the HTTP handlers for keys and buckets: get, put, patch, delete, batch, list,
// watch, explain, transactions, import, export and bucket settings. It validates requests and formats
// responses; the coordinator decides everything about replicas.
//
// Invariants:
//
//   - Values are returned byte for byte, so responses are built by hand instead of with
//     encoding/json.
//   - Whatever can be validated without the request body is validated before the body is read, and
//     before any replica is contacted.
//   - An invalid context is an error. It is never treated as "no context".
//   - A conditional header that cannot be honored is an error. It is never ignored.
//
// Files:
//
//	handlers.go       Handlers and their dependencies
//	query.go          query parameters that several routes share; consistency levels
//	key.go            resolving the bucket and the key of a request
//	stale_users.go    limits on consistency levels while the users may be out of date
//	conditions.go     contexts, conditional headers, idempotency keys
//	get.go, etag.go   GET and HEAD of a key
//	put.go            PUT, PATCH and DELETE of a key
//	history.go        the earlier versions of a key, and erasing them
//	history_entries.go  what backups and restores may do with the entries of a history
//	batch.go          batches; restore.go has their "restore" operation
//	txn.go            transactions
//	list.go           listings and index searches
//	digests.go        the digests with which backups detect changes
//	delete_prefix.go  deleting all keys with a prefix
//	transfer.go       what exports and imports share; export.go and import.go have the handlers
//	watch.go          long polls and watch streams; stream.go has the loop of a stream
//	explain.go        the state of a key on each replica
//	buckets.go        bucket endpoints; settings.go parses and validates settings
//	table.go          checking writes to DynamoDB tables
//	read_only.go      rejecting writes in read-only mode
//	content_type.go   content types of values
//	filter.go         the parameters "where" and "fields"
//	partial.go        the selected fields of values, in place of all
//	view.go           choosing between whole values, previews and selected fields
//	preview.go        the beginnings of values, in place of all their bytes
//	encode.go         values and receipts as JSON
package kv
