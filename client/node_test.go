package client_test

import (
	"flag"
	"log"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// nodes is the cluster that the examples use.
var nodes []string

// TestMain skips what needs a node, unless it is given one. internal/test/goclient does that.
func TestMain(m *testing.M) {
	node := flag.String("node", "", "URL of an empty node, for the examples")
	flag.Parse()
	nodes = []string{*node}
	if *node == "" {
		skip := flag.Lookup("test.skip").Value
		pattern := skip.String() + "|^Example|^TestResponsesOfNodeAreScanned$"
		if err := skip.Set(strings.TrimPrefix(pattern, "|")); err != nil {
			log.Fatal(err)
		}
	}
	m.Run()
}

// If a node changed the order of its fields, only the client's speed would show it.
func TestResponsesOfNodeAreScanned(t *testing.T) {
	rondo, err := client.New(client.Config{Nodes: nodes})
	require.NoError(t, err)
	defer rondo.Close()
	for _, options := range []client.Options{{}, {TTL: time.Hour, ReturnValue: true}} {
		for _, value := range []string{`{"a":1}`, "text\n", "\xff"} {
			written, err := rondo.With(options).Put(t.Context(), "scanned", "k", []byte(value))
			require.NoError(t, err)
			read, err := rondo.Get(t.Context(), "scanned", "k")
			require.NoError(t, err)
			for _, response := range [][]byte{written.Raw, read.Raw} {
				if !client.ScanObject(response, &api.Object{}) {
					t.Errorf("not scanned: %s", response)
				}
			}
		}
	}
}
