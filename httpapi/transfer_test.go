package httpapi

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	goclient "github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/budget"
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
		s.Drain()
		for range 4 {
			time.Sleep(call.StallTimeout / 2)
			assert.Zero(t, s.config.Memory.Used(), "a slow export holds memory that requests need")
			_, err := io.CopyN(io.Discard, conn, 2*call.MaxBuffered)
			require.NoError(t, err)
		}

		time.Sleep(call.StallTimeout + time.Second)
		assert.Zero(t, s.port.OpenConnections())
		assert.Zero(t, s.config.Memory.Used())
	})
}

func TestSlowImportOutlastsTimeouts(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
		const pause = call.StallTimeout / 2
		const lines = 5
		conn := p.holdImport("?duplicates=last", lines)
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
		assert.Contains(t, failure.Detail, "no part of the body has arrived for 15m0s")
		assert.Equal(t, api.Unknown, failure.Outcome)
		assert.Equal(t, &api.ImportResult{Lines: 1, Imported: 1, Bytes: 1}, failure.Import)
		assert.Zero(t, s.config.Memory.Used())
	})
}

func TestImportWritesNothingAfterItsDeadline(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, _ *Server) {
		deadline := time.Now().Add(100 * time.Millisecond).UTC() // before a partial batch is sent
		failure := problemOn(t, p.holdImport("?deadline="+deadline.Format(time.RFC3339Nano), 2))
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

// A client that trickles a long line delays other long lines, but only for a while, and no short ones.
func TestSlowImportIsEvicted(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, _ *Server) {
		long := rawRequest("", "POST /v1/import/b", strings.Repeat(" ", 12<<20))
		slow := p.hold(long[:len(long)-1000])
		began := time.Now()
		waiting := p.hold(long)
		defer waiting.Close()
		assert.Equal(t, http.StatusOK, p.status(rawRequest("", "POST /v1/import/b", importLine)))
		assert.Zero(t, time.Since(began))

		for range 2 {
			time.Sleep(call.LineTimeout - time.Second)
			_, err := io.WriteString(slow, " ")
			require.NoError(t, err)
		}
		assert.Equal(t, http.StatusOK, statusOn(waiting))
		assert.Equal(t, budget.MaxTurn, time.Since(began))
		assert.Equal(t, api.CodeOverloaded, problemOn(t, slow).Code)
	})
}

// Other work holds all memory for bulk work, and clients hold all memory for requests.
func TestExportWaitsForItsTurn(t *testing.T) {
	withEndlessListing(t, errors.New("no second page"), func(t *testing.T, _ *pipes, s *Server) {
		clients := s.config.Memory.NewGrant("")
		require.True(t, clients.TryGrow(defaultMemory))
		stage := budget.NewStage("test", 100<<10)
		other := stage.NewGrant("")
		require.True(t, other.TryGrow(stage.Size()))

		engine := bulk.Engine{Client: s.LocalClient(), InNode: true, Memory: stage}
		export := engine.NewExport(bulk.ExportOptions{Bucket: "b"})
		ended := make(chan error)
		go func() { ended <- export.Run(t.Context(), io.Discard) }()
		time.Sleep(time.Hour)
		assert.Zero(t, export.Progress().Keys)
		other.Release()
		require.Error(t, <-ended)
		assert.EqualValues(t, 1, export.Progress().Keys)
		assert.Zero(t, stage.Used(), "bytes still held")
	})
}

func TestExportIsNotStarvedByRequests(t *testing.T) {
	withEndlessListing(t, nil, func(t *testing.T, p *pipes, s *Server) {
		clients := s.config.Memory.NewGrant("")
		require.True(t, clients.TryGrow(defaultMemory))
		assert.Equal(t, http.StatusOK, p.status(rawRequest("", "GET /v1/export/b", "")))
	})
}

// slowBulkWork is a coordinator whose batches and pages take a second. Its listings find nothing, and end
// after a minute.
type slowBulkWork struct {
	*replica
	calls *atomic.Int64
}

func (w slowBulkWork) List(context.Context, string, quorum.ListOptions) (quorum.ListPage, error) {
	time.Sleep(time.Second)
	if w.calls.Add(1) >= 60 {
		return quorum.ListPage{}, nil
	}
	return quorum.ListPage{Cursor: "more"}, nil
}

func (w slowBulkWork) Batch(ctx context.Context, reads []quorum.Read, writes []quorum.Write, memory *budget.Grant) error {
	time.Sleep(time.Second)
	w.calls.Add(1)
	return w.replica.Batch(ctx, reads, writes, memory)
}

func TestExportsReadFewPagesAtOnce(t *testing.T) {
	work := slowBulkWork{newReplica(t), new(atomic.Int64)}
	inBubble(t, work.replica, func(c *Config) { c.Coordinator = work }, func(t *testing.T, p *pipes, _ *Server) {
		var exports connSet
		for range 4 {
			exports.add(p.hold(rawRequest("", "GET /v1/export/b", "")))
		}
		time.Sleep(1500 * time.Millisecond)
		assert.EqualValues(t, 2, work.calls.Load())
		exports.close()
		time.Sleep(time.Second)
	})
}

func TestTransfersEndWhenTheirClientHasGone(t *testing.T) {
	// The import needs many batches for the first kilobytes, so it has no reason to read the rest.
	var compressed strings.Builder
	compressor := gzip.NewWriter(&compressed)
	_, err := io.WriteString(compressor, strings.Repeat(importLine, 50_000)+strings.Repeat(" ", 1<<20))
	require.NoError(t, err)
	require.NoError(t, compressor.Close())

	for name, sent := range map[string]string{
		"export": rawRequest("", "GET /v1/export/b", ""),
		"import": rawRequest("", "POST /v1/import/b?duplicates=last", compressed.String()+strings.Repeat("x", 1<<20)),
	} {
		t.Run(name, func(t *testing.T) {
			work := slowBulkWork{newReplica(t), new(atomic.Int64)}
			inBubble(t, work.replica, func(c *Config) { c.Coordinator = work }, func(t *testing.T, p *pipes, _ *Server) {
				require.NoError(t, p.hold(sent).Close())
				time.Sleep(time.Hour)
				assert.Positive(t, work.calls.Load())
				assert.LessOrEqual(t, work.calls.Load(), map[string]int64{"export": 2, "import": 6}[name]) // the batches that were read
			})
		})
	}
}

func TestImportSkipsLinesBeyondMaxValue(t *testing.T) {
	inBubble(t, newReplica(t), func(c *Config) { c.MaxValue = 1000 }, func(t *testing.T, p *pipes, _ *Server) {
		lines := `{"key":"` + strings.Repeat(" ", 1<<20) + "\"}\n" + importLine
		failure := problemOn(t, p.hold(rawRequest("", "POST /v1/import/b?key_field=key", lines)))
		assert.Contains(t, failure.Detail, "line 1: line is longer than")
		assert.EqualValues(t, 1, failure.Import.Imported)
	})
}

func TestEscapesDoNotInflateResponses(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, _ *pipes, s *Server) {
		zeros := make([]byte, 100<<10)
		local := s.LocalClient().With(goclient.Options{ContentType: "text/plain"})
		_, err := local.Put(t.Context(), "b", "k", zeros)
		require.NoError(t, err)
		object, err := s.LocalClient().Get(t.Context(), "b", "k")
		require.NoError(t, err)
		assert.Equal(t, zeros, object.Values[0].Data)
		assert.Less(t, len(object.Raw), 2*len(zeros))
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
		export := p.hold(rawRequest(alice, "GET /v1/export/b?prefix=k", "", "Connection: close"))
		defer export.Close()
		response, err := io.ReadAll(export) // leaving earlier would abort it
		require.NoError(t, err)
		assert.Contains(t, string(response), "200 OK")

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

// congestedCluster is a coordinator whose listings have two pages, and whose batches take ten seconds to
// store 50 of their writes.
type congestedCluster struct{ *replica }

func (congestedCluster) List(_ context.Context, _ string, o quorum.ListOptions) (page quorum.ListPage, _ error) {
	for i := range api.MaxPageKeys {
		page.Keys = append(page.Keys, fmt.Sprint(i))
		page.Objects = append(page.Objects, oneValue(strings.Repeat("x", 1500)))
	}
	if o.Cursor == "" {
		page.Cursor = "more"
	}
	return page, nil
}

func (c congestedCluster) Batch(ctx context.Context, reads []quorum.Read, writes []quorum.Write, memory *budget.Grant) error {
	time.Sleep(10 * time.Second)
	stored := min(len(writes), 50)
	for i := stored; i < len(writes); i++ {
		writes[i].Err = request.OverloadedError("too many bytes")
	}
	return c.replica.Batch(context.WithoutCancel(ctx), reads, writes[:stored], memory)
}

// The import makes progress, but reads no input for minutes.
func TestExportCanBePipedIntoSlowImport(t *testing.T) {
	cluster := congestedCluster{newReplica(t)}
	inBubble(t, cluster.replica, func(c *Config) { c.Coordinator = cluster }, func(t *testing.T, p *pipes, _ *Server) {
		download := p.hold(rawRequest("", "GET /v1/export/b", ""))
		defer download.Close()
		export, err := http.ReadResponse(bufio.NewReader(download), nil)
		require.NoError(t, err)

		upload := p.hold("POST /v1/import/b?duplicates=last HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n")
		defer upload.Close()
		_, err = io.Copy(httputil.NewChunkedWriter(upload), export.Body)
		require.NoError(t, err)
		_, err = io.WriteString(upload, "0\r\n\r\n")
		require.NoError(t, err)
		assert.Equal(t, http.StatusOK, statusOn(upload))
	})
}
