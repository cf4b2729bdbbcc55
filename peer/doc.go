// Package peer is the network transport for requests between nodes. Client and server are in one
// package because they are two ends of one format. The package makes no decisions: the Handler
// decides what a message does, and the coordinator which node to ask.
//
// Messages are length-framed and multiplexed over one persistent TCP connection per direction, plus
// a second one for large payloads, so that a value of several megabytes does not delay small ones.
// Senders append to a shared buffer. One writer per connection sends everything in the buffer with
// one system call, and one reader delivers responses to the waiting calls. There is no goroutine and
// no timer per call. Small writes that the server receives with one system call go to one worker, so
// that they also share a write to the journal.
//
// # Long polls
//
// The handler of OpChanges waits for seconds by design, so a pending long poll is not treated as work
// in progress. It takes no worker, causes no pings, and delays neither the replacement of its
// connection nor Server.Close. It may thus fail at any time, and must be safe to repeat.
//
// # Multipart requests
//
// Writes to several distant nodes can share their bytes: one node receives them and copies them to the
// others, whose requests wait for the copy. Each node still responds to the caller. See Multipart.
//
// # Invariants
//
//   - Every call ends exactly once: by its response, its deadline, the end of its connection, or
//     Close.
//   - An error reports NotApplied only if the request cannot have reached the other node's store: it
//     was not completely written when its connection broke, or it was withdrawn from the buffer at
//     its deadline. In all other cases the outcome is unknown.
//   - Memory is bounded: frames, buffers, pending calls, queues, connections and bytes in flight
//     all have a limit. Beyond it a call is rejected at once as overloaded, or the connection is not
//     read from (backpressure).
//   - Two nodes communicate only if they agree on the cluster's name and identity, on a protocol
//     version, and on each other's node ids.
//
// # Format
//
// All integers are big endian; strings and lists carry uvarint lengths. A connection begins with
// one hello from each side (hello.go), then carries frames:
//
//	length    4  bytes that follow, checksum included
//	op        1  the kind of request (messages.go)
//	flags     1  reply, error, and options of particular ops
//	id        8  of the request; the reply repeats it
//	timeout   4  microseconds that the request may still take; in replies, the compaction backlog
//	ring      8  the ring version that the sender uses; 0 in replies
//	payload      by op
//	checksum  4  low half of ring.Digest over everything before it
//
// Any invalid byte closes the connection. The cost of such a protocol is not in the bytes but in
// system calls and wake-ups. Concurrent calls share them, and a single call is sent without delay.
//
// # Files
//
//   - config.go, errors.go, stats.go: configuration, interfaces, errors and statistics
//   - frame.go, hello.go, messages.go: the format
//   - outbox.go, sockopt*.go: the send buffer and the socket options of both ends
//   - client.go: Client and its calls
//   - link.go: the client's state for one peer: dialing, backoff, replacing connections
//   - client_conn.go, call.go: one client connection, and its pending calls
//   - sweep.go: the client's timer, for deadlines, pings and address changes
//   - mtu_probe.go: detecting links that lose large packets, on connections without a hello
//   - server.go, server_conn.go: accepting connections, and reading requests
//   - job.go, pool.go: running requests on workers
//   - multipart.go, assembly.go: sending and receiving multipart requests
//   - reply.go: sending responses
package peer
