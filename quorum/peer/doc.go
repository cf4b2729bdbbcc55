// Package peer is the replica protocol, by which one node reads and writes on another. Client and
// server are in one package because they are two ends of one format. The package makes no
// decisions: the Handler decides what a message does, and the coordinator which node to ask.
//
// Messages are length-framed and multiplexed over one persistent TCP connection per direction, plus
// a second one for large payloads, so that a value of several megabytes does not hold up small
// ones. Senders append to a shared buffer. One writer per connection sends everything in the buffer
// with one system call, and one reader passes answers to the waiting calls. There is no goroutine
// and no timer per call.
//
// Invariants:
//
//   - every call ends exactly once: by its answer, its deadline, the end of its connection, or
//     Close;
//   - an error says NotApplied only if the request cannot have reached the other node's store: the
//     kernel had not taken all of it when its connection broke, or it was withdrawn from the buffer
//     at its deadline. In all other cases the outcome is unknown;
//   - memory is bounded: frames, buffers, pending calls, queues, connections and bytes in flight
//     all have a limit. Beyond it a call is refused at once as overloaded, or the connection is not
//     read from;
//   - two nodes talk only if both agree on the cluster's name and identity, on a protocol version,
//     and on who they are.
//
// # Format
//
// All integers are big endian; strings and lists carry uvarint lengths. A connection begins with
// one hello from each side (hello.go), then carries frames:
//
//	length    4  bytes that follow, checksum included
//	op        1  what is asked for (messages.go)
//	flags     1  reply, error, and options of particular ops
//	id        8  of the request; the reply repeats it
//	timeout   4  microseconds that the request may still take; 0 in replies
//	layout    8  the ring layout version that the sender uses; 0 in replies
//	payload      by op
//	checksum  4  low half of ring.Digest over everything before it
//
// Any invalid byte closes the connection. The cost of such a protocol is not in the bytes but in
// system calls and wake-ups. Calls that are in flight together share them, and a lone call takes
// the shortest path.
package peer
