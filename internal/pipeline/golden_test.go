package pipeline

import (
	"bufio"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	empty := func(name string, kind frameType) golden.Sample {
		return golden.Bytes(name, appendFrame(nil, kind, 0x0102030405060708, nil, nil))
	}
	call := Call{Method: http.MethodPut, Target: "/k?w=all", Header: http.Header{"If-Match": {"7"}}, Body: []byte("body")}
	head, _ := new(Conn).encodeHead(&call)
	request := appendFrame(nil, frameRequest, 1, head, call.Body)

	// The handler repeats the request in its response, so this also shows how the server decodes it.
	var response []byte
	withServer(t, byPath, func(s *testServer) {
		_, err := s.client.Write(request)
		require.NoError(t, err)
		f, err := readFrame(bufio.NewReader(s.client), maxResponseFrame)
		require.NoError(t, err)
		require.Equal(t, frameResponse, f.kind)
		response = appendFrame(nil, f.kind, f.id, f.payload, nil)
	})

	golden.Check(t,
		golden.Constant("path", Path),
		golden.Constant("protocol", Protocol),
		golden.Constant("limits", []int{MaxCalls, MaxRequestBytes, PartBytes, maxHeaders}),
		golden.Bytes("request", request),
		golden.Bytes("response", response),
		golden.Bytes("part", appendFrame(nil, framePart, 1, nil, []byte("body"))),
		empty("cancel", frameCancel),
		empty("ping", framePing),
		empty("refused", frameRefused),
		empty("aborted", frameAborted),
		empty("go away", frameGoAway),
		empty("sync", frameSync),
	)
}
