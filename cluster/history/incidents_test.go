package history

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/rpc"
)

func TestIncidents(t *testing.T) {
	events := map[string]api.Event{
		"down":            {Kind: nodeDown, Node: "n2", NodeID: "old", SeenBy: []string{"n1"}},
		"down-without-id": {Kind: nodeDown, Node: "n2"},
		"stop":            {Kind: nodeStopped, Node: "n2", NodeID: "old"},
		"up":              {Kind: nodeUp, Node: "n2", NodeID: "old"},
		"start":           {Kind: nodeStarted, Node: "n2", NodeID: "old"},
		"unclean":         {Kind: nodeStarted, Node: "n2", NodeID: "old", Detail: "unclean"},
		"namesake-start":  {Kind: nodeStarted, Node: "n2", NodeID: "new"},
		"witness-start":   {Kind: nodeStarted, Node: "n1", NodeID: "witness"},
		"ring":            {Kind: ringChanged},
		"removal":         {Kind: ringChanged, Removed: []string{"n2"}},
		"full":            {Kind: diskFull, Node: "n2"},
		"room":            {Kind: diskHasRoom, Node: "n2"},
	}
	alive := []rpc.Node{{ID: "old", Name: "n2", Alive: true}}
	dead := []rpc.Node{{ID: "old", Name: "n2"}}
	for _, test := range []struct {
		events string // one per second
		nodes  []rpc.Node
		want   string
	}{
		{"start", alive, ""},
		{"unclean", alive, "node_crashed 0-0"},
		{"down unclean up", alive, "node_down 0-1"},
		{"down up unclean", alive, "node_down 0-1"},
		{"down down up up", alive, "node_down 0-2"},
		{"stop start", alive, "node_stopped 0-1"},
		{"stop unclean", alive, "node_crashed 1-1, node_stopped 0-1"},
		{"down namesake-start witness-start ring", dead, "node_down 0-"},
		{"down namesake-start ring removal", nil, "node_down 0-3"},
		{"down-without-id ring", nil, "node_down 0-1"},
		{"down witness-start", alive, "node_down 0-1"},
		{"down witness-start down", dead, "node_down 2-, node_down 0-1"},
		{"full ring down up room", alive, "node_down 2-3, disk_full 0-4"},
		{"full start full", alive, "disk_full 2-, disk_full 0-1"},
	} {
		var log []api.Event
		for second, name := range strings.Fields(test.events) {
			event := events[name]
			event.At = time.Unix(int64(second), 0)
			log = slices.Insert(log, 0, event)
		}
		var got []string
		for _, in := range findIncidents(log, test.nodes) {
			text := fmt.Sprintf("%s %d-", in.Kind, in.Start.Unix())
			if !in.End.IsZero() {
				text += fmt.Sprint(in.End.Unix())
			}
			got = append(got, text)
		}
		assert.Equal(t, test.want, strings.Join(got, ", "), test.events)
	}
}
