// Package rpc provides typed calls between nodes. Every service uses it, except for the messages of
// the coordinator and the long poll of watchers, which have their own peer.Op.
//
// To add a call, give it an [ID] and an entry in the table of methods (both in ids.go), and declare
// a [Method] in the package of the service. Register the handler when the service is built:
//
//	var bucketSizesMethod = rpc.Method[struct{}, Sizes]{ID: rpc.BucketSizes, Timeout: time.Second}
//
//	bucketSizesMethod.Handle(mux, s.handleBucketSizes)
//	sizes, err := bucketSizesMethod.Call(ctx, mux, node, struct{}{})
//
// A [RingMethod] is served only if both nodes have the same ring version.
//
// # Encoding
//
// A request is the ID of its method, one byte, followed by a body. A response is only a body. The type
// of a body determines its encoding: a wire.Message is binary, a []byte is sent unchanged, and anything
// else is JSON, to which a later release can add fields. The version of the peer protocol covers them all.
//
// Calls are never retried here, because only the service knows whether that is safe.
package rpc
