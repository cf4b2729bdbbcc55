package httpapi

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestDisagreeingClocksDecideNoPassword(t *testing.T) {
	f := newReplica(t)
	inBubble(t, f, func(c *Config) {
		c.Anonymous = 0
		c.ClockLag = func() time.Duration { return time.Hour }
	}, func(t *testing.T, _ *pipes, s *Server) {
		for expiresIn, want := range map[time.Duration]int{
			-time.Minute:  http.StatusUnauthorized,
			time.Minute:   http.StatusServiceUnavailable,
			2 * time.Hour: http.StatusNotFound,
		} {
			request := httptest.NewRequest(http.MethodGet, "http://x/v1/kv/b/k", nil)
			request.SetBasicAuth("alice", f.addUser(t, "alice", time.Now().Add(expiresIn), "read *"))
			response := httptest.NewRecorder()
			s.ServeHTTP(response, request)
			assert.Equal(t, want, response.Code, "expires in %v: %s", expiresIn, response.Body)
		}
	})
}
