// Package message defines the encodings and errors that messages between nodes share. It does not
// send messages; package peer does.
//
// # Files
//
//   - codec.go: the framing of messages between a coordinator and a replica
//   - background.go: what anti-entropy, hinted handoff and garbage collection share
//   - fields.go: keys, objects, replica groups and other parts of messages
//   - freshness.go: whether a replica is catching up
//   - errors.go: refusals, and the classification of errors
package message
