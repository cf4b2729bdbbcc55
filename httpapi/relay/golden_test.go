package relay

import (
	"net/http"
	"testing"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	header := http.Header{"Name": {"value"}}
	request := Request{
		Method: http.MethodPost, URI: "/v1/hints?node=n2", Header: header, Body: []byte("{}"),
		UserName: "alice", Grants: []auth.Grant{{Action: auth.Read, Bucket: "b", Prefix: "p"}}, Client: "10.0.0.1:1",
	}
	golden.Check(t,
		golden.JSON("request", startRequest{Request: request, Stream: "s"}),
		golden.JSON("chunk", Chunk{Status: http.StatusConflict, Header: header, Body: []byte("{}"), Last: true, Code: api.CodeConflict}),
	)
}
