package httpapi

import (
	"bufio"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pipeline"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// defaultWait is how long a request with the default timeout waits for memory.
const defaultWait = 2500 * time.Millisecond

// occupy takes the whole of a stage, as large requests would.
func occupy(t *testing.T, stage *budget.Stage) *budget.Grant {
	t.Helper()
	grant := stage.NewGrant("")
	require.True(t, grant.TryGrow(stage.Size()))
	return &grant
}

// sustainLoad keeps a stage busy with clients that each hold half of it for a second, and then queue again.
func sustainLoad(t *testing.T, stage *budget.Stage, clients int) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			grant := stage.NewGrant("")
			for ctx.Err() == nil && grant.Add(ctx, stage.Size()/2) == nil {
				time.Sleep(time.Second)
				grant.Release()
			}
		})
	}
	synctest.Wait()
	return func() {
		cancel()
		all.Wait()
	}
}

// chunkedRequest is rawRequest for a body whose size is not declared.
func chunkedRequest(line, body string) string {
	return fmt.Sprintf("%s HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", line, len(body), body)
}

// uploads returns a write of a large value in each way in which HTTP can send one.
func uploads(query string) map[string]string {
	line := "PUT /v1/kv/b/k" + query
	value := strings.Repeat("x", 4<<20)
	return map[string]string{
		"declared":     rawRequest("", line, value),
		"chunked":      chunkedRequest(line, value),
		"100-continue": strings.TrimSuffix(rawRequest("", line, value, "Expect: 100-continue"), value),
	}
}

func TestUploadWaitsForMemory(t *testing.T) {
	const wait = 50 * time.Second
	for name, upload := range uploads("?timeout=60s") {
		t.Run(name, func(t *testing.T) {
			inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
				began := time.Now()
				time.AfterFunc(wait, occupy(t, s.config.Memory).Release)
				conn := p.hold(upload)
				defer conn.Close()
				if name == "100-continue" {
					require.Equal(t, http.StatusContinue, statusOn(conn))
					assert.Equal(t, wait, time.Since(began), "the body was requested")
					go conn.Write(make([]byte, 4<<20))
				}
				assert.Equal(t, http.StatusOK, statusOn(conn))
				assert.Equal(t, wait, time.Since(began))
				synctest.Wait()
				assert.Zero(t, s.config.Memory.Used(), "bytes still held")
			})
		})
	}
}

func TestUploadFailsWhenItsTimeForWaitingIsOver(t *testing.T) {
	for query, wait := range map[string]time.Duration{"": defaultWait, "?timeout=60s": 55 * time.Second} {
		for name, upload := range uploads(query) {
			t.Run(name+query, func(t *testing.T) {
				inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
					others := occupy(t, s.config.Memory)
					began := time.Now()
					failure := problemOn(t, p.hold(upload))
					assert.Equal(t, api.CodeOverloaded, failure.Code)
					assert.Equal(t, api.NotApplied, failure.Outcome)
					assert.Equal(t, wait, time.Since(began))
					assert.EqualValues(t, 1, s.config.Memory.Rejections())
					synctest.Wait()
					assert.Equal(t, others.Held(), s.config.Memory.Used())
				})
			})
		}
	}
}

// The client may take until the timeout to send the rest, which is discarded.
func TestRefusedUploadHoldsNoMemory(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
		others := occupy(t, s.config.Memory)
		conn := p.hold(strings.TrimSuffix(uploads("")["chunked"], "0\r\n\r\n"))
		defer conn.Close()
		require.Greater(t, s.config.Memory.Used(), others.Held())
		time.Sleep(defaultWait + time.Second)
		assert.Equal(t, others.Held(), s.config.Memory.Used())
	})
}

func TestUploadQueuesOnlyOnce(t *testing.T) {
	configure := func(c *Config) { c.Memory = budget.NewStage("test", 32<<20) }
	inBubble(t, newReplica(t), configure, func(t *testing.T, p *pipes, s *Server) {
		defer sustainLoad(t, s.config.Memory, 20)()
		began := time.Now()
		assert.Equal(t, http.StatusOK, p.status(uploads("?timeout=60s")["declared"]))
		assert.LessOrEqual(t, time.Since(began), 13*time.Second, "one pass through the queue takes 10 s")
	})
}

func TestShutdownEndsWaitingUploads(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
		others := occupy(t, s.config.Memory)
		for _, upload := range uploads("?timeout=60s") {
			defer p.hold(upload).Close()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, s.Shutdown(ctx), context.DeadlineExceeded)
		synctest.Wait()
		assert.Zero(t, s.port.OpenConnections())
		assert.Equal(t, others.Held(), s.config.Memory.Used())
		time.Sleep(time.Second) // net/http pauses after it has closed a connection with an unread body
	})
}

func TestCompressedUploadWaitsForMemory(t *testing.T) {
	f := newReplica(t)
	password := f.addUser(t, "alice", time.Time{}, "admin")
	body := compress(gzip.NewWriter, "{}"+strings.Repeat(" ", 3<<20))
	inBubble(t, f, func(c *Config) { c.Anonymous = 0 }, func(t *testing.T, p *pipes, s *Server) {
		upload := strings.Replace(signedRequest(t, "alice", password, "DescribeLimits", body), "\r\n", "\r\nContent-Encoding: gzip\r\n", 1)
		began := time.Now()
		time.AfterFunc(defaultWait+time.Second, occupy(t, s.config.Memory).Release)
		assert.Equal(t, http.StatusBadRequest, p.status(upload), "throttled")
		assert.Equal(t, defaultWait, time.Since(began))
		assert.Equal(t, http.StatusOK, p.status(upload))
		assert.Equal(t, defaultWait+time.Second, time.Since(began))
	})
}

// A signed body is charged to its user only once it has arrived. That user may have no room for it.
func TestVerifiedBodyStaysChargedWhileItWaits(t *testing.T) {
	f := newReplica(t)
	password := f.addUser(t, "alice", time.Time{}, "write b")
	f.addUser(t, "bob", time.Time{}, "write b")
	body := "{}" + strings.Repeat(" ", 3<<20)
	inBubble(t, f, func(c *Config) { c.Anonymous = 0 }, func(t *testing.T, p *pipes, s *Server) {
		others := s.config.Memory.NewGrant("alice")
		require.True(t, others.TryGrow(defaultMemory/2))
		conn := p.hold(signedRequest(t, "alice", password, "DescribeLimits", body))
		defer conn.Close()
		assert.EqualValues(t, len(body), s.config.Memory.Used()-others.Held())

		others.Release()
		assert.Equal(t, http.StatusOK, statusOn(conn))
		synctest.Wait()
		assert.Zero(t, s.config.Memory.Used(), "bytes still held")
	})
}

func TestSignedUploadDoesNotWaitForItself(t *testing.T) {
	f := newReplica(t)
	password := f.addUser(t, "alice", time.Time{}, "admin")
	body := "{}" + strings.Repeat(" ", 1<<20)
	inBubble(t, f, func(c *Config) {
		c.Anonymous = 0
		c.Memory = budget.NewStage("test", 1<<20)
	}, func(t *testing.T, p *pipes, s *Server) {
		conn := p.Dial()
		defer conn.Close()
		responses := bufio.NewReader(conn)
		for _, connection := range []string{"new", "proven"} {
			go io.WriteString(conn, signedRequest(t, "alice", password, "DescribeLimits", body))
			response, err := http.ReadResponse(responses, nil)
			require.NoError(t, err, connection)
			_, err = io.Copy(io.Discard, response.Body)
			require.NoError(t, err, connection)
			assert.Equal(t, http.StatusOK, response.StatusCode, connection)
			synctest.Wait()
			assert.Zero(t, s.config.Memory.Used(), connection)
		}
	})
}

func TestPipelinedCallsWaitForMemoryAlone(t *testing.T) {
	f := newReplica(t)
	f.get = func(ctx context.Context, key ring.Key, o quorum.ReadOptions) (quorum.ReadResult, error) {
		if key.Name == "large" {
			if err := o.Memory.Grow(ctx, 1<<20); err != nil {
				return quorum.ReadResult{}, request.LimitError(err)
			}
		}
		return quorum.ReadResult{Object: oneValue("x"), Receipt: f.receipt(2)}, nil
	}
	configure := func(c *Config) { c.Memory = budget.NewStage("test", 256<<10) }
	inBubble(t, f, configure, func(t *testing.T, p *pipes, s *Server) {
		conn := openPipeline(t, p.Dial(), "")
		put := func(target string, size int) func() *pipeline.Call {
			return startCall(conn, &pipeline.Call{Method: "PUT", Target: target, Body: make([]byte, size)})
		}
		began := time.Now()
		time.AfterFunc(time.Minute/2, occupy(t, s.config.Memory).Release)
		patientRead := startCall(conn, &pipeline.Call{Method: "GET", Target: "/v1/kv/b/large?timeout=60s"})
		patientWrite := put("/v1/kv/b/k?timeout=60s", 15<<10)
		impatientWrite := put("/v1/kv/b/k", 15<<10)

		assert.Equal(t, http.StatusOK, callOn(conn, "GET", "/v1/kv/b/small").Status)
		assert.Equal(t, http.StatusOK, put("/v1/kv/b/small", 100)().Status)
		assert.Less(t, time.Since(began), 10*time.Millisecond)

		refusal := string(impatientWrite().ResponseBody)
		assert.Contains(t, refusal, `"code":"overloaded"`)
		assert.Contains(t, refusal, `"outcome":"not_applied"`)
		assert.Equal(t, http.StatusOK, patientWrite().Status)
		assert.Equal(t, time.Minute/2, time.Since(began))
		assert.Equal(t, http.StatusOK, patientRead().Status)
	})
}

// Large requests hold all memory. The stages are those of nodes with 512 MiB, 1 GiB and 4 GiB.
func TestChunkedUploadsDoNotDelayModestRequests(t *testing.T) {
	modest := strings.Repeat("x", 100<<10)
	for _, size := range []int64{46 << 20, 96 << 20, 432 << 20} {
		upload := []byte(chunkedRequest("PUT /v1/kv/b/k?timeout=60s", strings.Repeat("x", int(size/32))))
		for name, sent := range map[string][]byte{"stalled": upload[:size/1024], "waiting": upload} {
			t.Run(fmt.Sprint(name, size>>20), func(t *testing.T) {
				configure := func(c *Config) { c.Memory = budget.NewStage("test", size) }
				inBubble(t, newReplica(t), configure, func(t *testing.T, p *pipes, s *Server) {
					occupy(t, s.config.Memory)
					var held connSet
					defer held.close()
					for range 200 {
						go held.add(p.Dial()).Write(sent)
						synctest.Wait()
					}
					began := time.Now()
					assert.Equal(t, http.StatusOK, p.status(rawRequest("", "PUT /v1/kv/b/modest", modest)))
					assert.Zero(t, time.Since(began))
				})
			})
		}
	}
}

func TestModestChunkedUploadPassesLargeOnes(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, s *Server) {
		occupy(t, s.config.Memory)
		defer p.hold(uploads("")["declared"]).Close()
		began := time.Now()
		assert.Equal(t, http.StatusOK, p.status(chunkedRequest("PUT /v1/kv/b/modest", strings.Repeat("x", 100<<10))))
		assert.Zero(t, time.Since(began))
	})
}

// largePages is a coordinator whose listings have three pages of one large value, for which they wait.
type largePages struct {
	*replica
	t *testing.T
}

const largePageBytes = 2 << 20

func (l largePages) List(ctx context.Context, _ string, o quorum.ListOptions) (quorum.ListPage, error) {
	assert.Nil(l.t, budget.GrantOf(ctx), "the local replica would take this for the grant of another node's request")
	if err := o.Memory.Grow(ctx, largePageBytes); err != nil {
		return quorum.ListPage{}, request.LimitError(err)
	}
	key := o.Cursor + "k"
	value := oneValue(strings.Repeat("x", largePageBytes))
	page := quorum.ListPage{Keys: []string{key}, Objects: []vclock.Object{value}, Size: largePageBytes}
	if len(key) < 3 {
		page.Cursor = key
	}
	return page, nil
}

// withLargePages runs a server whose stages are smaller than a page needs.
func withLargePages(t *testing.T, run func(t *testing.T, p *pipes, s *Server)) {
	f := newReplica(t)
	inBubble(t, f, func(c *Config) {
		c.Coordinator = largePages{f, t}
		c.Memory = budget.NewStage("test", largePageBytes)
		c.BulkMemory = budget.NewStage("test", largePageBytes)
	}, run)
}

// requireExport exports all of largePages, and returns how long that took.
func requireExport(t *testing.T, p *pipes) time.Duration {
	t.Helper()
	began := time.Now()
	response, body, err := p.ask(http.MethodGet, "/v1/export/b", "")
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, response.StatusCode, "%.200s", body)
	require.Equal(t, 3, strings.Count(body, "\n"))
	return time.Since(began)
}

func TestExportWaitsForAPageThatDoesNotFit(t *testing.T) {
	withLargePages(t, func(t *testing.T, p *pipes, s *Server) {
		const wait = 5 * time.Minute
		time.AfterFunc(wait, occupy(t, s.config.BulkMemory).Release)
		assert.Equal(t, wait, requireExport(t, p))
		assert.Zero(t, s.config.BulkMemory.Used(), "bytes still held")
	})
}

// The queues are longer than a request with the default timeout waits.
func TestExportGetsItsTurnUnderSustainedLoad(t *testing.T) {
	withLargePages(t, func(t *testing.T, p *pipes, s *Server) {
		for _, stage := range []*budget.Stage{s.config.BulkMemory, s.config.Memory} {
			defer sustainLoad(t, stage, 20)()
			assert.Less(t, requireExport(t, p), 2*time.Minute)
		}
	})
}

// The export holds a page while the import needs memory for its line, and the import holds that while the export
// reads the next page.
func TestPipedExportAndImportDoNotDeadlock(t *testing.T) {
	withLargePages(t, func(t *testing.T, p *pipes, s *Server) {
		began := time.Now()
		download := p.hold(rawRequest("", "GET /v1/export/b", ""))
		defer download.Close()
		export, err := http.ReadResponse(bufio.NewReader(download), nil)
		require.NoError(t, err)

		upload := p.hold("POST /v1/import/copy HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n")
		defer upload.Close()
		_, err = io.Copy(httputil.NewChunkedWriter(upload), export.Body)
		require.NoError(t, err)
		_, err = io.WriteString(upload, "0\r\n\r\n")
		require.NoError(t, err)
		assert.Equal(t, http.StatusOK, statusOn(upload))
		assert.Less(t, time.Since(began), time.Second)
		assert.Zero(t, s.config.BulkMemory.Used(), "bytes still held")
	})
}

func TestStalledTransferIsEvictedOnlyIfItIsInTheWay(t *testing.T) {
	const pause = call.StallTimeout / 2
	export := rawRequest("", "GET /v1/export/b", "")
	longLine := rawRequest("", "POST /v1/import/b", strings.Repeat(" ", 2*largePageBytes))

	t.Run("export", func(t *testing.T) {
		withLargePages(t, func(t *testing.T, p *pipes, s *Server) {
			defer p.hold(export).Close()
			time.Sleep(pause)
			assert.Equal(t, http.StatusOK, p.status(longLine))
			assert.Zero(t, s.config.BulkMemory.Rejections(), "evictions while no export waits")

			assert.LessOrEqual(t, requireExport(t, p), budget.MaxTurn)
			assert.EqualValues(t, 1, s.config.BulkMemory.Rejections(), "evictions")
		})
	})
	t.Run("import", func(t *testing.T) {
		withLargePages(t, func(t *testing.T, p *pipes, s *Server) {
			stalled := p.hold(longLine[:len(longLine)-1000])
			time.Sleep(pause)
			assert.Zero(t, requireExport(t, p))
			assert.Zero(t, s.config.BulkMemory.Rejections(), "evictions while no import waits")

			began := time.Now()
			assert.Equal(t, http.StatusOK, p.status(longLine))
			assert.LessOrEqual(t, time.Since(began), budget.MaxTurn)
			assert.Equal(t, api.CodeOverloaded, problemOn(t, stalled).Code)
		})
	})
}
