package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

const importLine = `{"key":"k","value":1}` + "\n"

// endlessListing is a coordinator whose listings have one key per page, and end only by failing.
type endlessListing struct {
	*replica
	err error // of every page but the first
}

func (l endlessListing) List(_ context.Context, _ string, o quorum.ListOptions) (quorum.ListPage, error) {
	if o.Cursor != "" && l.err != nil {
		return quorum.ListPage{}, l.err
	}
	value := oneValue(strings.Repeat("x", 100<<10))
	return quorum.ListPage{Keys: []string{"k"}, Objects: []vclock.Object{value}, Cursor: "more"}, nil
}

func withEndlessListing(t *testing.T, err error, run func(t *testing.T, p *pipes, s *Server)) {
	f := newReplica(t)
	inBubble(t, f, func(c *Config) { c.Coordinator = endlessListing{f, err} }, run)
}

// holdImport begins an import of a number of lines, and sends the first.
func (p *pipes) holdImport(query string, lines int) net.Conn {
	rest := strings.Repeat(importLine, lines-1)
	return p.hold(strings.TrimSuffix(rawRequest("", "POST /v1/import/b"+query, importLine+rest), rest))
}

func problemOn(t *testing.T, conn net.Conn) (failure api.Problem) {
	t.Helper()
	defer conn.Close()
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	require.NoError(t, err)
	require.NoError(t, json.NewDecoder(response.Body).Decode(&failure))
	return failure
}

func TestFailedExportIsCutOff(t *testing.T) {
	lost := &request.Error{Code: api.CodeQuorumUnavailable, Detail: "too few replicas"}
	withEndlessListing(t, lost, func(t *testing.T, p *pipes, _ *Server) {
		_, body, err := p.ask(http.MethodGet, "/v1/export/b", "")
		require.ErrorIs(t, err, io.ErrUnexpectedEOF)
		_, lastLine, _ := strings.Cut(body, "\n")
		assert.Contains(t, lastLine, `{"error":"export failed: too few replicas; GET /v1/cluster shows`)

		failure := problemOn(t, p.hold(rawRequest("", "POST /v1/import/b", body)))
		assert.Contains(t, failure.Detail, "line 2: the export that wrote this file failed here")

		failure = problemOn(t, p.hold("GET /v1/export/b HTTP/1.0\r\n\r\n"))
		assert.Contains(t, failure.Detail, "use HTTP/1.1")
		assert.Equal(t, http.StatusNotFound, p.status(rawRequest("", "HEAD /v1/export/other", "")))
	})
}

func TestSlowExportContinuesUntilItStalls(t *testing.T) {
	withEndlessListing(t, nil, func(t *testing.T, p *pipes, s *Server) {
		conn := p.hold(rawRequest("", "GET /v1/export/b", ""))
		defer conn.Close()
		onePage := s.config.Memory.Used()
		assert.Positive(t, onePage)
		s.Drain()
		for began := time.Now(); time.Since(began) < 2*writeTimeout; {
			time.Sleep(call.LineTimeout / 2)
			assert.Equal(t, onePage, s.config.Memory.Used())
			_, err := io.CopyN(io.Discard, conn, 2*call.MaxBuffered)
			require.NoError(t, err)
		}

		time.Sleep(call.LineTimeout + time.Second)
		assert.Zero(t, s.port.OpenConnections())
		assert.Zero(t, s.config.Memory.Used())
	})
}

func TestSlowImportOutlastsTimeouts(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
		const pause = call.LineTimeout / 2
		const lines = int(2 * writeTimeout / pause)
		conn := p.holdImport("", lines)
		defer conn.Close()
		s.Drain()
		for range lines - 1 {
			time.Sleep(pause)
			_, err := io.WriteString(conn, importLine)
			require.NoError(t, err)
		}
		assert.Equal(t, http.StatusOK, statusOn(conn))
	})
}

func TestStalledImportReportsItsProgress(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
		failure := problemOn(t, p.holdImport("", 2))
		assert.Contains(t, failure.Detail, "no part of the body has arrived for 30s")
		assert.Equal(t, api.Unknown, failure.Outcome)
		assert.Equal(t, &api.ImportResult{Lines: 1, Imported: 1, Bytes: 1}, failure.Import)
		assert.Zero(t, s.config.Memory.Used())
	})
}

func TestImportWritesNothingAfterItsDeadline(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, _ *Server) {
		deadline := time.Now().Add(5 * time.Second).UTC()
		failure := problemOn(t, p.holdImport("?deadline="+deadline.Format(time.RFC3339), 2))
		assert.Equal(t, deadline, time.Now().UTC())
		assert.Equal(t, api.CodeQuorumTimeout, failure.Code)
		assert.Equal(t, http.StatusNotFound, p.status(rawRequest("", "GET /v1/kv/b/k", "")))
	})
}

func TestShutdownEndsTransfers(t *testing.T) {
	withEndlessListing(t, nil, func(t *testing.T, p *pipes, s *Server) {
		unread := p.hold(rawRequest("", "GET /v1/export/b", ""))
		defer unread.Close()
		upload := p.holdImport("", 2)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		stopped := make(chan error, 1)
		go func() { stopped <- s.Shutdown(ctx) }()

		failure := problemOn(t, upload)
		assert.Equal(t, api.CodeNotReady, failure.Code)
		assert.Contains(t, failure.Detail, "from line 2 on")
		assert.NoError(t, <-stopped)
	})
}

func TestImportWaitsForMemoryAndGivesUp(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
		others := s.config.Memory.NewShare()
		require.True(t, others.TryGrow(defaultMemory-10<<20))
		long := rawRequest("", "POST /v1/import/b", importLine+strings.Repeat(" ", 2<<20))
		failure := problemOn(t, p.hold(long))
		assert.Equal(t, api.CodeOverloaded, failure.Code)
		assert.Contains(t, failure.Detail, "after line 1")

		time.AfterFunc(time.Second, others.Release)
		assert.Equal(t, http.StatusOK, p.status(long))
	})
}

func TestTransfersUseTheGrantsOfTheirUser(t *testing.T) {
	f := newReplica(t)
	alice := f.addUser(t, "alice", time.Time{}, "write b/k")
	log := &lockedBuffer{}
	inBubble(t, f, func(c *Config) {
		c.Anonymous = 0
		c.Audit = AuditAll
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	}, func(t *testing.T, p *pipes, s *Server) {
		failure := problemOn(t, p.hold(rawRequest(alice, "POST /v1/import/b", importLine+`{"key":"other","value":1}`)))
		assert.Contains(t, failure.Detail, "line 2: user alice may not write this key")
		assert.Equal(t, http.StatusForbidden, p.status(rawRequest(alice, "GET /v1/export/b", "")))
		assert.Equal(t, http.StatusOK, p.status(rawRequest(alice, "GET /v1/export/b?prefix=k", "")))

		other, err := s.LocalClient().Get(t.Context(), "b", "other")
		require.NoError(t, err)
		assert.Empty(t, other.Values)
	})
	records := regexp.MustCompile(` address=\S+`).ReplaceAllString(log.String(), "")
	assert.ElementsMatch(t, []string{
		`user=alice action="POST /v1/kv" bucket=b key=k outcome=ok`,
		`user=alice action="POST /v1/kv" bucket=b key=other outcome=permission_denied`,
		`user=alice action="POST /v1/import" bucket=b key="" outcome=invalid_argument`,
		`user=alice action="GET /v1/export" bucket=b key="" outcome=permission_denied`,
		`user=alice action="GET /v1/export" bucket=b key=k outcome=ok`,
	}, regexp.MustCompile(`user=.* outcome=\w+`).FindAllString(records, -1))
}

func TestLocalRequestsAreNotInHTTPMetrics(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, _ *Server) {
		require.Equal(t, http.StatusOK, p.status(rawRequest("", "POST /v1/import/b", importLine)))
		_, scrape, err := p.ask(http.MethodGet, "/metrics", "")
		require.NoError(t, err)
		assert.Regexp(t, `rondo_http_requests_total.*op="import".* 1\n`, scrape)
		assert.NotRegexp(t, `rondo_http_requests_total.*op="batch".* 1\n`, scrape)
	})
}
