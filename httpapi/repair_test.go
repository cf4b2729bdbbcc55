package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/ops"
	"github.com/rondodb/rondo/quorum/request"
)

// A repair may outlast all request timeouts. Each line is flushed at once, and the connection is
// reusable afterwards.
func TestRepairHasNoTimeout(t *testing.T) {
	f := newReplica(t)
	const steps, pause = 20, 70 * time.Second
	f.repair = func(ctx context.Context, _ int, progress func(api.RepairProgress)) error {
		for i := range steps {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(pause):
			}
			progress(api.RepairProgress{
				Partitions: i + 1, Total: steps, Done: i == steps-1, OK: i == steps-1,
			})
		}
		return nil
	}
	inBubble(t, f, nil, func(t *testing.T, p *pipes, s *Server) {
		c := p.Dial()
		defer c.Close()
		r := bufio.NewReader(c)
		go fmt.Fprint(c, "POST /v1/repair HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n")
		began := time.Now()
		resp, err := http.ReadResponse(r, nil)
		require.NoError(t, err)
		require.Equal(t, 200, resp.StatusCode)
		require.Equal(t, "application/x-ndjson", resp.Header.Get("Content-Type"))
		lines := bufio.NewScanner(resp.Body)
		for i := range steps {
			if !lines.Scan() {
				t.Fatalf("the answer ends after %d lines: %v", i, lines.Err())
			}
			var got api.RepairProgress
			require.NoError(t, json.Unmarshal(lines.Bytes(), &got), "line %d: %s", i, lines.Bytes())
			assert.Equal(t, i+1, got.Partitions, "line %d: %s", i, lines.Bytes())
			assert.Equal(t, time.Duration(i+1)*pause, time.Since(began), "line %d: %s", i, lines.Bytes())
		}
		if lines.Scan() {
			t.Errorf("one line more: %s", lines.Bytes())
		}
		go fmt.Fprint(c, "GET /livez HTTP/1.1\r\nHost: x\r\n\r\n")
		resp, err = http.ReadResponse(r, nil)
		require.NoError(t, err, "the next request")
		assert.Equal(t, 200, resp.StatusCode, "the next request")
	})
}

// Tests the ways in which a repair ends, and what the client receives in each.
func TestRepairEnds(t *testing.T) {
	line := api.RepairProgress{Partitions: 1, Total: 2}
	for name, c := range map[string]struct {
		run    func(func(api.RepairProgress)) error
		status int
		want   []string // what the lines, or the problem, contain
	}{
		"before it began": {func(func(api.RepairProgress)) error { return errors.New("no peers") }, 500, []string{"internal"}},
		"not ready": {func(func(api.RepairProgress)) error {
			return &request.Error{Code: api.CodeNotReady, Detail: "no ring"}
		}, 503, []string{"not_ready"}},
		"without a last line": {func(p func(api.RepairProgress)) error { p(line); return nil }, 200, []string{`"total":2`, `"error":"the repair ended before it was complete","done":true`}},
		"without any line":    {func(func(api.RepairProgress)) error { return nil }, 200, []string{`"done":true`}},
		"with an error":       {func(p func(api.RepairProgress)) error { p(line); return errors.New("disk failed") }, 200, []string{`"total":2`, `"error":"disk failed","done":true`}},
		"lines after the last": {func(p func(api.RepairProgress)) error {
			p(api.RepairProgress{Done: true, OK: true})
			p(line)
			return nil
		}, 200, []string{`"done":true,"ok":true`}},
	} {
		f := newReplica(t)
		f.repair = func(_ context.Context, _ int, progress func(api.RepairProgress)) error {
			return c.run(progress)
		}
		url, _ := serve(t, f, nil)
		resp, body := fetch(t, "POST", url+"/v1/repair", "")
		lines := strings.SplitAfter(strings.TrimSuffix(body, "\n"), "\n")
		assert.Equal(t, c.status, resp.StatusCode, "%s: %s", name, body)
		if !assert.Len(t, lines, len(c.want), name) {
			continue
		}
		for i, want := range c.want {
			if !strings.Contains(lines[i], want) {
				t.Errorf("%s: got %s, want %s in it", name, lines[i], want)
			}
		}
	}
}

// waiting is a repair that reports progress once, and then blocks until it is canceled.
func waiting(f *replica) (ended chan error) {
	ended = make(chan error, ops.MaxRepairs+1)
	f.repair = func(ctx context.Context, _ int, progress func(api.RepairProgress)) error {
		progress(api.RepairProgress{Total: 2})
		<-ctx.Done()
		ended <- ctx.Err()
		return ctx.Err()
	}
	return ended
}

// beginRepair sends a request for a repair and waits for its first line.
func beginRepair(t *testing.T, p *pipes) (net.Conn, *bufio.Reader) {
	t.Helper()
	c := p.Dial()
	go fmt.Fprint(c, "POST /v1/repair HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n")
	r := bufio.NewReader(c)
	resp, err := http.ReadResponse(r, nil)
	require.NoError(t, err)
	require.Equal(t, 200, resp.StatusCode)
	body := bufio.NewReader(resp.Body)
	line, err := body.ReadString('\n')
	require.NoError(t, err)
	require.Contains(t, line, `"total":2`)
	return c, body
}

// A disconnect cancels the repair, and frees its slot.
func TestRepairEndsWithItsClient(t *testing.T) {
	f := newReplica(t)
	inBubble(t, f, nil, func(t *testing.T, p *pipes, s *Server) {
		ended := waiting(f)
		c, _ := beginRepair(t, p)
		time.Sleep(10 * time.Minute)
		c.Close()
		assert.Error(t, <-ended, "the repair goes on without its client")
		synctest.Wait()
		assert.Zero(t, s.ops.RepairLimit().InUse(), "running repairs")
	})
}

// A client that stops reading also cancels its repair.
func TestRepairEndsWhenClientStopsReading(t *testing.T) {
	f := newReplica(t)
	inBubble(t, f, nil, func(t *testing.T, p *pipes, s *Server) {
		ended := make(chan struct{})
		f.repair = func(ctx context.Context, _ int, progress func(api.RepairProgress)) error {
			defer close(ended)
			for ctx.Err() == nil {
				progress(api.RepairProgress{Total: 2})
				time.Sleep(time.Second)
			}
			return ctx.Err()
		}
		c := p.Dial()
		defer c.Close()
		fmt.Fprint(c, "POST /v1/repair HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n")
		began := time.Now()
		<-ended
		assert.LessOrEqual(t, time.Since(began), call.LineTimeout+5*time.Second, "time to notice")
	})
}

// A shutdown cancels repairs immediately, and reports that to their clients.
func TestRepairEndsWithTheServer(t *testing.T) {
	f := newReplica(t)
	inBubble(t, f, nil, func(t *testing.T, p *pipes, s *Server) {
		waiting(f)
		c, body := beginRepair(t, p)
		defer c.Close()
		var group sync.WaitGroup
		defer group.Wait()
		began := time.Now()
		group.Go(func() {
			assert.NoError(t, s.Shutdown(t.Context()))
			assert.LessOrEqual(t, time.Since(began), 5*time.Second, "duration of Shutdown")
		})
		rest, err := io.ReadAll(body)
		require.NoError(t, err)
		assert.Contains(t, string(rest), `"error":"this node is shutting down","done":true`)
	})
}

// Repairs beyond the limit are rejected immediately.
func TestRepairsAreBounded(t *testing.T) {
	f := newReplica(t)
	inBubble(t, f, nil, func(t *testing.T, p *pipes, s *Server) {
		waiting(f)
		for range ops.MaxRepairs {
			c, _ := beginRepair(t, p)
			defer c.Close()
		}
		resp, body, err := p.ask("POST", "/v1/repair", "")
		require.NoError(t, err)
		assert.Equal(t, 503, resp.StatusCode)
		assert.NotEmpty(t, resp.Header.Get("Retry-After"))
		assert.Contains(t, body, `"overloaded"`)
		assert.Contains(t, body, "the limit of 4 repairs")
	})
}
