//go:build system && linux

package conformance

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// overloadScenarios check the section "Overload" of docs/design/clients.md. Each client's own tests cover
// the jitter and the time limit, in virtual time.
var overloadScenarios = scenarios{
	"overloaded node":          (*scenario).overloadedNode,
	"overloaded batch":         (*scenario).overloadedBatch,
	"beyond the time limit":    (*scenario).overloadBeyondTimeLimit,
	"unknown, then overloaded": (*scenario).unknownThenOverloaded,
}

func overloadedFor(seconds string) fault {
	return withHeader("Retry-After", seconds, problem(http.StatusServiceUnavailable, api.CodeOverloaded, api.NotApplied))
}

func batchResults(results ...string) fault {
	return func(x *exchange) {
		x.w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(x.w, `{"results":[%s]}`, strings.Join(results, ","))
	}
}

func (s *scenario) overloadedNode() {
	p := s.openProxied()
	p.writes.next(overloadedFor("1"), unavailable, unavailable)
	s.do(s.increment())
	s.assertCount(merged, 1)
	writes := p.writes.requests()
	require.Len(s, writes, 4)
	assert.Greater(s, writes[3].arrived.Sub(writes[2].arrived), 900*time.Millisecond, "the wait for Retry-After")

	s.open(p.urls[0])
	p.reads.next(problem(http.StatusServiceUnavailable, api.CodeOverloaded, "")) // reads have no outcome
	s.do(s.command("get", merged, ""))
	p.writes.next(overloadedFor("1"))
	assert.Equal(s, 1, s.do(Command{Op: "delete_prefix", Bucket: merged, Prefix: []byte(s.key)}).Deleted)
}

func (s *scenario) overloadedBatch() {
	const (
		unknown     = `{"status":504,"code":"quorum_timeout","outcome":"unknown"}`
		refused     = `{"status":503,"code":"overloaded","outcome":"not_applied"}`
		partitioned = `{"status":503,"code":"quorum_unavailable","outcome":"not_applied"}`
	)
	failureAfter := func(secondRound fault) *Failure {
		s.openProxied().writes.next(batchResults(unknown, refused), batchResults(refused), batchResults(partitioned), secondRound)
		reply := s.do(batchOf(merged, s.operation("patch", "unknown", addOne), s.operation("patch", "", addOne)))
		require.Len(s, reply.Objects, 2)
		return reply.Objects[1].Error
	}
	assert.Nil(s, failureAfter(pass))
	lost := failureAfter(applied(disconnect))
	require.NotNil(s, lost)
	assert.Equal(s, api.Unknown, lost.Outcome)
	assert.Empty(s, s.stored(merged, s.key+"unknown"))
	s.assertCount(merged, 2)
}

func (s *scenario) overloadBeyondTimeLimit() {
	p := s.startProxy()
	s.open(p.urls[0])
	p.writes.next(overloadedFor("600"))
	s.failWith(api.CodeOverloaded, api.NotApplied, s.increment())
}

func (s *scenario) unknownThenOverloaded() {
	p := s.startProxy()
	s.open(p.urls[0])
	p.writes.next(applied(disconnect), overloadedFor("1"))
	s.do(s.incrementOnce())
	s.assertCount(linearizable, 1)

	p.writes.next(disconnect, overloadedFor("600"))
	s.failWith(api.CodeOverloaded, api.Unknown, s.incrementOnce())
}

// testUpload stores a file in parallel chunks, which together exceed the user's share of the nodes' memory.
func (s suite) testUpload(t *testing.T) {
	const chunks = 16
	chunk := make([]byte, 4<<20)
	rand.Read(chunk)
	for _, impl := range s.clients {
		t.Run(impl.name, func(t *testing.T) {
			run := s.newScenario(t, s.startDriver(t, impl))
			run.open(s.urls()...)

			ctx, stop := context.WithCancel(t.Context())
			var background sync.WaitGroup
			defer background.Wait()
			defer stop()
			for _, url := range s.urls() {
				db, err := client.New(client.Config{Nodes: []string{url}, Timeout: requestTimeout, TLS: s.tlsConfig(), Password: s.user.Password})
				require.NoError(t, err)
				t.Cleanup(db.Close)
				background.Go(func() { run.makeSmallRequests(ctx.Done(), db.WithoutOverloadRetries(), run.key+url) })
			}
			run.do(Command{Op: "upload", Bucket: siblings, Key: []byte(run.key), Value: chunk, Calls: chunks})
			stop()

			for i := range chunks {
				values := run.read(siblings, fmt.Sprint(run.key, "/", i)).Values
				require.Len(t, values, 1, "the versions of chunk %d", i)
				assert.True(t, bytes.Equal(chunk, values[0].Data), "the bytes of chunk %d", i)
			}
		})
	}
}

// makeSmallRequests writes and reads a key until done is closed. No request may fail.
func (s *scenario) makeSmallRequests(done <-chan struct{}, db *client.Client, key string) {
	value := make([]byte, 8000)
	for {
		_, err := db.Put(s.Context(), siblings, key, value)
		assert.NoError(s, err, "a small write")
		_, err = db.Get(s.Context(), siblings, key)
		assert.NoError(s, err, "a small read")
		select {
		case <-done:
			return
		case <-time.After(pollTick):
		}
	}
}
