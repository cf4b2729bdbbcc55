package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// responsePointer constrains P to be *T, where *T is a response type of package api.
type responsePointer[T any] interface {
	*T
	api.Response
}

// get sends a GET request without parameters, and decodes the response.
func get[T any, P responsePointer[T]](ctx context.Context, c *client.Client, path string) (*T, error) {
	return do[T, P](ctx, c, client.Request{Path: path}, nil)
}

// do sends a request and decodes the response. Unless body is nil, it is sent as JSON.
func do[T any, P responsePointer[T]](ctx context.Context, c *client.Client, request client.Request, body any) (*T, error) {
	if body != nil {
		encoded, err := json.Marshal(body)
		if err != nil {
			return nil, fmt.Errorf("encode request: %w", err)
		}
		request.Body = encoded
		request.Header = http.Header{"Content-Type": {"application/json"}}
	}

	response := new(T)
	if err := c.Do(ctx, request, P(response)); err != nil {
		return nil, err
	}
	return response, nil
}

// doStreaming sends a request whose response is a stream of JSON lines. It calls progress for each
// line, and returns the last one.
func doStreaming[T any](ctx context.Context, c *client.Client, request client.Request, progress func(T)) (last T, err error) {
	request.Each = func(line []byte) error {
		var next T
		if err := json.Unmarshal(line, &next); err != nil {
			return fmt.Errorf("decode progress: %w", err)
		}
		last = next
		progress(next)
		return nil
	}
	err = c.Do(ctx, request, nil)
	return last, err
}
