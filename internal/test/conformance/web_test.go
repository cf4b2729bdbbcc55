//go:build system && linux

package conformance

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/clients"
	"github.com/rondodb/rondo/internal/test/poll"
)

// testWebApplications runs the applications in testdata, which both have these routes:
//
//	POST /count/KEY          increments a counter once, and returns the name of the coordinator
//	GET  /events/KEY/VIEWER  holds the lock KEY/VIEWER, and streams the values of a key
func (s suite) testWebApplications(t *testing.T) {
	clients.NeedModules(t, "fastapi", "flask", "gevent", "gunicorn", "uvicorn")
	for name, arguments := range map[string]string{
		// The client is created before both the fork and gevent's patches.
		"flask":   "gunicorn --preload --worker-class gevent --workers 2 --timeout 0 --bind unix:SOCKET flask_app:app",
		"fastapi": "uvicorn --no-access-log --uds SOCKET fastapi_app:app",
	} {
		t.Run(name, func(t *testing.T) {
			s.newScenario(t, nil).webApplication(s.startWebServer(t, arguments))
		})
	}
}

// startWebServer runs a Python module until the test ends, and returns a client that connects to it.
func (s suite) startWebServer(t *testing.T, arguments string) *http.Client {
	dir, err := os.MkdirTemp("", "web") // t.TempDir can be too long for the name of a socket
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, os.RemoveAll(dir)) })
	socket := filepath.Join(dir, "socket")

	line := slices.Concat([]string{clients.Python(), "-m"}, strings.Fields(strings.ReplaceAll(arguments, "SOCKET", socket)))
	cmd := s.application(t.Context(), line...)
	cmd.Stderr = t.Output()
	cmd.SysProcAttr.Setpgid = true
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // with its workers
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context has killed it

	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) }
	poll.Until(t, "the web server", patience, pollTick, func() error {
		conn, err := dial(t.Context(), "", "")
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: 2 * patience}
}

// webApplication kills the node that an application uses, while browsers count and disconnect.
func (s *scenario) webApplication(web *http.Client) {
	const viewers, counters, countsEach = 8, 4, 10
	s.Cleanup(func() { require.NoError(s, s.heal()) })
	s.store(siblings, s.key, "1")
	var streams []*eventStream
	for viewer := range viewers {
		stream := s.openEvents(web, viewer)
		stream.await(s, "1")
		streams = append(streams, stream)
	}
	require.Len(s, s.heldLocks(), viewers)

	coordinator := s.count(web)
	victim := slices.IndexFunc(s.nodes, func(node *proc.Process) bool { return node.Name == coordinator })
	require.NotEqual(s, -1, victim, "the coordinator %q", coordinator)
	var browsers sync.WaitGroup
	for counter := range counters {
		browsers.Go(func() {
			for i := range countsEach {
				if counter == 0 && i == 1 {
					assert.NoError(s, s.nodes[victim].Kill())
					for _, stream := range streams[:viewers/2] {
						assert.NoError(s, stream.body.Close())
					}
				}
				s.count(web)
			}
		})
	}
	browsers.Wait()
	require.NoError(s, s.heal())
	s.assertCount(linearizable, 1+counters*countsEach)

	s.store(siblings, s.key, "2")
	for _, stream := range streams[viewers/2:] {
		stream.await(s, "2")
		require.NoError(s, stream.body.Close())
	}
	change := 2
	poll.Until(s, "the end of all locks and watches", patience, pollTick, func() error {
		change++
		s.store(siblings, s.key, fmt.Sprint(change)) // Flask notices a disconnect only when it writes
		if locks := s.heldLocks(); len(locks) > 0 {
			return fmt.Errorf("the locks %q are held", locks)
		}
		return poll.Equal(0, s.nodesWithWatchers())
	})
}

// count may be called from any goroutine.
func (s *scenario) count(web *http.Client) (coordinator string) {
	response, err := web.Post("http://app/count/"+s.key, "", nil)
	if !assert.NoError(s, err) {
		return ""
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	assert.NoError(s, err)
	assert.Equal(s, http.StatusOK, response.StatusCode, "%s", body)
	return string(body)
}

// eventStream is a browser that receives server-sent events.
type eventStream struct {
	body  io.Closer
	lines *bufio.Scanner
}

func (s *scenario) openEvents(web *http.Client, viewer int) *eventStream {
	response, err := web.Get(fmt.Sprintf("http://app/events/%s/%d", s.key, viewer))
	require.NoError(s, err)
	require.Equal(s, http.StatusOK, response.StatusCode)
	return &eventStream{body: response.Body, lines: bufio.NewScanner(response.Body)}
}

func (e *eventStream) await(t testing.TB, data string) {
	t.Helper()
	for e.lines.Scan() {
		if e.lines.Text() == "data: "+data {
			return
		}
	}
	t.Fatalf("the stream has ended before the event %q: %v", data, e.lines.Err())
}

func (s *scenario) heldLocks() (keys []string) {
	for key, err := range s.admin.List(s.Context(), linearizable, s.key+"/") {
		require.NoError(s, err)
		keys = append(keys, key)
	}
	return keys
}

// nodesWithWatchers counts the nodes that do not report that they have none.
func (s *scenario) nodesWithWatchers() int {
	nodes := len(s.nodes)
	for i := range s.nodes {
		err := s.admin.Prefer(i).Do(s.Context(), client.Request{Path: "/metrics", Each: func(line []byte) error {
			if string(line) == "rondo_watchers 0" {
				nodes--
			}
			return nil
		}}, nil)
		require.NoError(s, err)
	}
	return nodes
}
