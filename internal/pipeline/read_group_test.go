package pipeline

import (
	"bufio"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// bySteps performs the steps that the segments of the path name.
func bySteps(w http.ResponseWriter, r *http.Request) {
	for step := range strings.SplitSeq(r.URL.Path, "/") {
		switch step {
		case "yield":
			SchedulerOf(w).Yield()
		case "detach":
			SchedulerOf(w).Detach()
		case "sleep":
			time.Sleep(time.Second)
		case "hang":
			<-r.Context().Done()
		case "panic":
			panic("a bug")
		}
	}
}

// sendTogether sends requests of the form "METHOD TARGET" with one write.
func (s *testServer) sendTogether(requests ...string) {
	var frames []byte
	for i, request := range requests {
		method, target, _ := strings.Cut(request, " ")
		frames = append(frames, requestFrame(uint64(i+1), method, target, nil)...)
	}
	_, err := s.client.Write(frames)
	require.NoError(s.t, err)
}

// latencies sends requests together, and returns how long each has taken.
func (s *testServer) latencies(requests ...string) []time.Duration {
	began := time.Now()
	s.sendTogether(requests...)
	took := make([]time.Duration, len(requests))
	reader := bufio.NewReader(s.client)
	for range requests {
		f, err := readFrame(reader, maxResponseFrame)
		require.NoError(s.t, err)
		took[f.id-1] = time.Since(began)
	}
	return took
}

func TestReadsTakeTurns(t *testing.T) {
	var steps []string
	serve := func(w http.ResponseWriter, r *http.Request) {
		steps = append(steps, "send "+r.URL.Path)
		SchedulerOf(w).Yield()
		steps = append(steps, "wait "+r.URL.Path)
	}
	withServer(t, serve, func(s *testServer) {
		s.latencies("GET /a", "GET /b")
		if want := []string{"send /a", "send /b", "wait /a", "wait /b"}; !slices.Equal(steps, want) {
			s.t.Errorf("got %q, want %q", steps, want)
		}
	})
}

func TestSlowCallDelaysItsGroupOnlyBriefly(t *testing.T) {
	for slow, wantDelay := range map[string]time.Duration{
		"GET /sleep":              maxGroupTime,
		"GET /yield/sleep":        maxGroupTime,
		"GET /sleep/yield/detach": maxGroupTime,
		"GET /yield/detach/sleep": 0,
		"GET /yield/panic":        0,
		"PUT /sleep":              0,
	} {
		withServer(t, bySteps, func(s *testServer) {
			took := s.latencies("GET /yield", slow, slow, "GET /yield")
			assert.LessOrEqual(s.t, max(took[0], took[3]), wantDelay, "with %s as the second and third call: %v", slow, took)
			assert.LessOrEqual(s.t, slices.Max(took), time.Second+wantDelay, "with %s as the second and third call: %v", slow, took)
		})
	}
}

func TestLoneReadIsNotDelayed(t *testing.T) {
	withServer(t, bySteps, func(s *testServer) {
		assert.Zero(s.t, s.latencies("GET /yield/detach")[0])
	})
}

// withServer checks that no slot or goroutine is left.
func TestConnectionClosesDuringGroup(t *testing.T) {
	withServer(t, bySteps, func(s *testServer) {
		s.sendTogether("GET /", "GET /yield/hang", "GET /hang", "GET /detach/hang")
		synctest.Wait()
	})
}
