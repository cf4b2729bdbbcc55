package client

import (
	"context"
	"maps"
	"net/http"

	"github.com/rondodb/rondo/internal/traceparent"
)

// traceparentKey is the context key for a valid traceparent header, or for "".
type traceparentKey struct{}

// WithTraceparent returns a context whose calls send a W3C traceparent header, such as
// "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01". The node adds its trace ID to the log
// entries about a call, and returns it in Error.TraceID.
//
// If the value is empty or invalid, the calls send no header, as W3C Trace Context requires. A server
// can therefore pass on whatever it has received.
func WithTraceparent(ctx context.Context, value string) context.Context {
	if traceparent.TraceID(value) == "" {
		value = ""
	}
	return context.WithValue(ctx, traceparentKey{}, value)
}

// addTraceparent returns header with the context's traceparent, unless it has its own. It does not
// modify header, which belongs to the caller.
func addTraceparent(ctx context.Context, header http.Header) http.Header {
	value, _ := ctx.Value(traceparentKey{}).(string)
	if value == "" {
		return header
	}
	traced := http.Header{traceparent.Header: {value}}
	maps.Copy(traced, header)
	return traced
}
