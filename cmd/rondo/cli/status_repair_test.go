package cli

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

func TestStatusHasALineForHistory(t *testing.T) {
	node := &api.Node{Histories: map[string]api.HistorySize{"empty": {}}}
	assert.Empty(t, nodeWarnings(node, nil))

	node.Histories["carts"] = api.HistorySize{Versions: 1, Bytes: 1024}
	node.Histories["users"] = api.HistorySize{Versions: 10, Bytes: 4096}
	assert.Equal(t, []string{"keeps 5.0 KiB of history; the largest is that of bucket users (10 versions, 4.0 KiB)."}, nodeWarnings(node, nil))
}
