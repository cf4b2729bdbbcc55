// Package message holds what messages between nodes have in common. It does not send them; package
// peer does.
//
// Background requests, which are those of anti-entropy, hinted handoff and garbage collection, begin
// with a kind and a format version. Their responses have neither, because the receiver knows what it
// requested.
//
// # Files
//
//   - codec.go: the framing of messages between a coordinator and a replica
//   - background.go: the framing of background requests, and helpers to send and serve them
//   - fields.go: keys, objects, replica groups and other parts of messages
//   - freshness.go: whether a replica is catching up
//   - errors.go: refusals, and the classification of errors
package message
