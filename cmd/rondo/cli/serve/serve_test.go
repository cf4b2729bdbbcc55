package serve

import (
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestMisspelledVariables(t *testing.T) {
	got := MisspelledVariables([]string{
		"RONDO_IMAGE=",
		"PATH=/bin", "RONDO_DATADIR=/d", "RONDO_DATA=/d", "RONDO_NODE=n1",
		"RONDO_CLUSTER_NAME=shop",
		"RONDO_PORT=7070", "RONDO_JION=http://n1:7072",
		// Kubernetes: services rondo, with a port named http, and rondo-nodes
		"RONDO_SERVICE_HOST=10.0.0.1", "RONDO_SERVICE_PORT=7070", "RONDO_SERVICE_PORT_HTTP=7070",
		"RONDO_PORT=tcp://10.0.0.1:7070", "RONDO_PORT_7070_TCP=tcp://10.0.0.1:7070",
		"RONDO_PORT_7070_TCP_PROTO=tcp", "RONDO_PORT_7070_TCP_PORT=7070",
		"RONDO_PORT_7070_TCP_ADDR=10.0.0.1", "RONDO_NODES_SERVICE_HOST=10.0.0.2",
		"RONDO_NODES_PORT=tcp://10.0.0.2:7070", "RONDO_NODES_PORT_7072_UDP=udp://10.0.0.2:7072",
		// Docker: --link n1:rondo
		"RONDO_NAME=/web/rondo", "RONDO_ENV_RONDO_DATA=/data",
	}, math.MaxInt)
	want := []string{
		"RONDO_DATADIR (did you mean RONDO_DATA?)",
		"RONDO_CLUSTER_NAME (did you mean RONDO_CLUSTER?)",
		"RONDO_PORT (did you mean RONDO_NODE?)",
		"RONDO_JION (did you mean RONDO_JOIN?)",
	}
	assert.Equal(t, want, got)
}
