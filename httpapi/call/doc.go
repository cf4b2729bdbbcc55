// Package call holds the state of one HTTP request and its response, and the helpers that all
// handlers share. It has no handlers itself: packages kv and ops do, and package httpapi routes
// requests to them.
//
// Invariants:
//
//   - A handler runs only after its query has been parsed and its user authorized (see Handler).
//   - Memory for a request body is reserved as the body arrives. A request waits for it within its timeout.
//   - A Call and its buffers are reused for later requests, so nothing may retain them.
//
// Files:
//
//	call.go      Call: its life cycle, deadline and concurrency slots
//	common.go    the parameters of all routes: "deadline" and "pretty"
//	indent.go    the JSON formatter behind "pretty"
//	drain.go     when clients are asked to reconnect
//	handler.go   Handler: parse the query, authorize, serve
//	node.go      readiness and shutdown of the node
//	client.go    the client's address behind trusted proxies
//	path.go      bucket and key in the URL path
//	query.go     query parameters
//	ignored.go   rejecting misspelled conditions, and bodies that no handler reads
//	body.go      reading the request body and reserving its memory; decompress.go decompresses it
//	decode.go    strict decoding of JSON bodies
//	access.go    permission checks and their errors
//	response.go  buffered and streamed responses
//	stream.go    request and response bodies of unlimited size
//	fail.go      errors as problem documents
package call
