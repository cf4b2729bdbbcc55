// Package pipeline carries many HTTP requests at the same time over one upgraded HTTP/1.1
// connection. Each request is a small frame with an ID, and responses arrive in any order. Frames
// that are ready at the same moment share a system call, and a lone frame is sent at once.
// docs/design/pipeline-protocol.md specifies the protocol.
//
// The package is only a transport. The server turns each frame into an http.Request, and the Handler
// decides what that means. Whatever a pipeline cannot carry is refused, and the client then sends an
// ordinary request instead.
//
// Invariants:
//
//   - Every call ends exactly once: by its response, by a refusal, by Cancel, or with its connection.
//   - A call ends with ErrNotServed only if no handler has seen it, and none ever will.
//   - A handler that blocks delays other calls by at most maxGroupTime.
//   - The server's memory is bounded: a call holds a slot of the Handler from its arrival until its
//     response has been written, and all other frames wait for room in the send buffer.
//
// Files:
//
//	handshake.go        the HTTP exchange that opens a pipeline
//	frame.go            the format
//	outbox.go           the send buffer of both ends
//	client.go           Conn, the client's end of a connection
//	server.go           Server: upgrades and shutdown
//	server_conn.go      the server's end of a connection
//	worker.go           the coroutines on which handlers run
//	read_group.go       reads that share a goroutine
//	request.go          from a frame to an http.Request
//	response_writer.go  from an http.ResponseWriter to frames
package pipeline
