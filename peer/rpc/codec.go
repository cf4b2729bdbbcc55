package rpc

import (
	"encoding/json"
	"fmt"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
)

// appendBody appends the encoding of the value that body points to.
func appendBody(b []byte, body any) ([]byte, error) {
	switch body := body.(type) {
	case wire.Message:
		return wire.Marshal(b, body), nil
	case *[]byte:
		return append(b, *body...), nil
	}
	encoded, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	return append(b, encoded...), nil
}

// decodeBody decodes b into the value that body points to, which may then alias b. Its errors wrap
// message.ErrMalformed.
func decodeBody(b []byte, body any) error {
	switch body := body.(type) {
	case wire.Message:
		return wire.Unmarshal(wire.NewReader(b, message.ErrMalformed), body)
	case *[]byte:
		*body = b
		return nil
	}
	if err := json.Unmarshal(b, body); err != nil {
		return fmt.Errorf("%w: %w", message.ErrMalformed, err)
	}
	return nil
}

// serveBody decodes a request, passes it to handle, and encodes the response.
func serveBody[Request, Response any](id ID, body []byte, handle func(Request) (Response, error)) ([]byte, error) {
	var request Request
	if err := decodeBody(body, &request); err != nil {
		return nil, fmt.Errorf("decode %s request: %w", id, err)
	}
	response, err := handle(request)
	if err != nil {
		return nil, err
	}
	return appendBody(nil, &response)
}
