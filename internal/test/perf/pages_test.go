//go:build system

package perf

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// connect returns a cheap client that sends pre-encoded requests over one connection. The client
// returns the size of each response.
func connect(t *testing.T, node *proc.Process) func(method, path, body string) (got int64) {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(node.URL(), "http://"))
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	in := bufio.NewReaderSize(conn, 128<<10)
	return func(method, path, body string) int64 {
		_, err := fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: localhost\r\n"+
			"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", method, path,
			len(body), body)
		require.NoError(t, err)
		answer, err := http.ReadResponse(in, nil)
		require.NoError(t, err)
		got, err := io.Copy(io.Discard, answer.Body)
		require.NoError(t, err, "%s %s, after %d bytes", method, path, got)
		require.Equal(t, 200, answer.StatusCode, "%s %s, after %d bytes", method, path, got)
		return got
	}
}

// TestPages compares the latency of a page of 50 messages of 1 KB with that of a quorum read of one
// message, at the start, middle and end of a large group. Then it deletes the group.
// -page-messages=1000000 tests the maximum group size, which takes a few minutes and 5 GB of disk.
func TestPages(t *testing.T) {
	const turns = 500
	messages := *pageMessages
	nodes := startCluster(t, 3)
	lean := connect(t, nodes[0])
	send := func(method, path, body string) time.Duration {
		began := time.Now()
		if got := lean(method, path, body); strings.Contains(path, "limit=50") && got < 50<<10 {
			t.Fatalf("%s %s: got %d bytes, want at least 50 KiB", method, path, got)
		}
		return time.Since(began)
	}
	send("PUT", "/v1/buckets/chat", `{"group":"/"}`)
	value := strings.Repeat("x", 1<<10)
	for from := 0; from < messages; from += 500 {
		var puts []string
		for i := from; i < from+500; i++ {
			puts = append(puts, fmt.Sprintf(`{"put":"room/%07d","value":"%s"}`, i, value))
		}
		send("POST", "/v1/kv/chat?w=all", "["+strings.Join(puts, ",")+"]")
	}
	const page = "/v1/kv/chat?prefix=room/&limit=50&values=true"
	rows := []*row{
		{name: "p50 of a page of 50 from the start / of a quorum read"},
		{name: "p50 of a page of 50 from anywhere in the middle / of a quorum read"},
		{name: "p50 of a page of 50 from the end / of a quorum read"},
	}
	for range *rounds {
		var took [4][]time.Duration
		for i := range turns {
			at := i * 7919 % messages
			for k, path := range []string{
				page, fmt.Sprintf("%s&from=%07d", page, messages/4+at/2), page + "&reverse=true",
				fmt.Sprintf("/v1/kv/chat/room/%07d", at),
			} {
				took[k] = append(took[k], send("GET", path, ""))
			}
		}
		var median [4]time.Duration
		for k := range took {
			slices.Sort(took[k])
			median[k] = took[k][turns/2]
		}
		for k, r := range rows {
			r.ratios = append(r.ratios, quotient(median[k], median[3]))
		}
		t.Logf("start, middle, end, read: %v", median)
	}
	var b strings.Builder
	printRows(&b, "figure", rows)
	t.Log(b.String())
	deletePages(t, nodes[1], messages, func() time.Duration {
		return send("GET", "/v1/kv/chat?prefix=room/&limit=20&values=true", "")
	})
}

// deletePages deletes all messages. It prints the delete rate, the page latency in the meantime,
// and the disk usage after the tombstones are garbage collected.
func deletePages(t *testing.T, node *proc.Process, messages int, page func() time.Duration) {
	t.Helper()
	c, err := client.New(client.Config{Nodes: []string{node.URL()}})
	require.NoError(t, err)
	defer c.Close()
	look := func() *api.Node {
		t.Helper()
		n, err := admin.NodeStatus(t.Context(), c)
		require.NoError(t, err)
		return n
	}
	before, began := look(), time.Now()
	var last api.BulkDeleteProgress
	ended := make(chan error, 1)
	go func() {
		ended <- admin.DeleteByPrefix(t.Context(), c, "chat", "room/", "", func(p api.BulkDeleteProgress) { last = p })
	}()
	var pages []time.Duration
	for running := true; running; {
		pages = append(pages, page())
		select {
		case err := <-ended:
			running = false
			require.NoError(t, err)
			require.True(t, last.OK, "last.OK")
			require.Equal(t, int64(messages), last.Deleted)
		case <-time.After(50 * time.Millisecond):
		}
	}
	took := time.Since(began)
	slices.Sort(pages)
	after := look()
	for after.Tombstones.Waiting > 0 {
		time.Sleep(time.Second)
		after = look()
	}
	t.Logf("%d keys deleted in %v, while a page took %v, at most %v; %v later they were collected"+
		"; disk of a node: %d MB before, %d MB then", messages, took, pages[len(pages)/2],
		pages[len(pages)-1], time.Since(began)-took, before.DiskBytes/1e6, after.DiskBytes/1e6)
}
