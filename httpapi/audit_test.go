package httpapi

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/internal/logqueue"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// lockedBuffer is a log destination that is safe for concurrent use.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// Each audit level logs the requests that it covers, with the user, and never a value, a password
// or a context. No response leaks a password either, except the one that generates it.
func TestAudit(t *testing.T) {
	const value = "a-secret-value"
	for audit, want := range map[AuditLevel]string{
		AuditNone: "",
		AuditChanges: `user=admin action="PUT /v1/buckets" bucket=b key="" outcome=ok change="{\"w\":\"all\"}"
user=admin action="POST /v1/users" bucket="" key=bob outcome=ok change="{\"grants\":[]}"
user=alice action="GET /v1/kv" bucket=staff key=sha256:8254 outcome=permission_denied
user=alice action="POST /v1/kv" bucket=b key=sha256:2d71 outcome=permission_denied
user="" action="GET /v1/kv" bucket=b key=sha256:8254 outcome=unauthenticated
user=alice action="GET /v1/kv" bucket=b key=sha256:8254 outcome=unauthenticated
user=removed action="GET /v1/kv" bucket=b key=sha256:8254 outcome=unauthenticated`,
		AuditWrites: `user=alice action="PUT /v1/kv" bucket=b key=k/1 outcome=ok
user=alice action="POST /v1/kv" bucket=b key=k/2 outcome=ok`,
		AuditAll: `user=alice action="GET /v1/kv" bucket=b key=k/1 outcome=ok
user=alice action="POST /v1/kv" bucket=b key=k/1 outcome=ok
user=admin action="GET /v1/node" bucket="" key="" outcome=ok`,
	} {
		f, log := newReplica(t), &lockedBuffer{}
		alice := f.addUser(t, "alice", time.Time{}, "write b/k")
		var hidden []string
		t.Run("", func(t *testing.T) { // the server has ended after it
			url, _ := serve(t, f, func(c *Config) {
				c.Anonymous, c.Audit = 0, audit
				c.IsAdminPassword = func(password string) bool { return password == "rondo_admin" }
				c.Logger = slog.New(slog.NewTextHandler(log, nil))
			})
			for _, ask := range [][4]string{
				{"admin", "rondo_admin", "PUT /v1/buckets/b", `{"w":"all"}`},
				{"admin", "rondo_admin", "POST /v1/users/bob", `{"grants":[]}`},
				{"admin", "rondo_admin", "GET /v1/node", ""},
				{"alice", alice, "PUT /v1/kv/b/k/1", value},
				{"alice", alice, "GET /v1/kv/b/k/1", ""},
				{"alice", alice, "GET /v1/kv/staff/k", ""},
				{"alice", alice, "POST /v1/kv/b", `[{"get":"k/1"},{"put":"k/2","value":"` + value +
					`"},{"put":"x","value":"` + value + `"}]`},
				{"", "", "GET /v1/kv/b/k", ""},
				{"alice", "rondo_wrong", "GET /v1/kv/b/k", ""},
				{"removed", alice, "GET /v1/kv/b/k", ""},
				{alice, alice, "GET /v1/kv/b/k", ""},
				{"rondo_as_a_name", "", "GET /v1/kv/b/k", ""},
				{"", "", "GET /livez", ""},
			} {
				method, path, _ := strings.Cut(ask[2], " ")
				r, err := http.NewRequest(method, url+path, strings.NewReader(ask[3]))
				require.NoError(t, err)
				if ask[0] != "" {
					r.SetBasicAuth(ask[0], ask[1])
				}
				resp, body := send(t, r)
				hidden = append(hidden, resp.Header.Get("Rondo-Context"))
				if strings.Contains(path, "bob") {
					assert.Contains(t, body, "rondo_", ask[2])
				} else {
					assert.NotContains(t, body, "rondo_", ask[2])
				}
			}
		})
		got := log.String()
		for line := range strings.Lines(want) {
			user, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
			assert.Contains(t, got, "msg=audit "+user+" address=127.0.0.1:", "setting %d", audit)
			assert.Contains(t, got, " "+rest+"\n", "setting %d", audit)
		}
		lines := map[AuditLevel]int{AuditNone: 0, AuditChanges: 9, AuditWrites: 11, AuditAll: 14}[audit]
		if n := strings.Count(got, "msg=audit"); n != lines {
			t.Errorf("setting %d: %d lines, want %d:\n%s", audit, n, lines, got)
		}
		for _, secret := range append(hidden, value, alice, "rondo_") {
			if secret != "" && strings.Contains(got, secret) {
				t.Errorf("setting %d: %s is in the log:\n%s", audit, secret, got)
			}
		}
	}
}

// stalledLog is a log whose writes block until it is released.
type stalledLog struct{ release chan struct{} }

func (s stalledLog) Write(b []byte) (int, error) {
	<-s.release
	return len(b), nil
}

// A stalled log delays no request. Dropped records are counted, including denials beyond the rate
// limit.
func TestAuditNeverWaits(t *testing.T) {
	var log stalledLog
	var queue *logqueue.Queue
	inBubble(t, newReplica(t), func(c *Config) {
		log.release = make(chan struct{})
		queue = logqueue.New(log, func(w io.Writer) slog.Handler { return slog.NewTextHandler(w, nil) })
		c.Audit = AuditAll
		c.Anonymous = auth.Read
		c.Logger = queue.Logger()
	}, func(t *testing.T, p *pipes, s *Server) {
		defer queue.Close()
		defer close(log.release)
		for range 2 * auditsPerMinute {
			resp, _, err := p.ask("PUT", "/v1/kv/b/k", "")
			require.NoError(t, err)
			require.Equal(t, 401, resp.StatusCode)
		}
		if n := s.auditLog.dropped(); n != auditsPerMinute {
			t.Errorf("%d refusals were dropped, want %d", n, auditsPerMinute)
		}

		for range 4000 { // more than such records may use of the queue
			p.status(rawRequest("", "GET /v1/kv/b/"+strings.Repeat("k", 500), ""))
		}
		synctest.Wait()
		dropped := s.auditLog.dropped()
		if dropped <= auditsPerMinute {
			t.Errorf("%d records were dropped, want more than %d", dropped, auditsPerMinute)
		}
		s.auditLog.addImportant(auditRecord{})
		if n := s.auditLog.dropped(); n != dropped {
			t.Errorf("after a change, %d records were dropped, want still %d", n, dropped)
		}
	})
}

// A slow request is logged with a breakdown of its latency, and that log is rate-limited.
func TestSlowRequests(t *testing.T) {
	f, log := newReplica(t), &lockedBuffer{}
	url, _ := serve(t, f, func(c *Config) {
		c.SlowRequestThreshold, c.Audit = 20*time.Millisecond, AuditNone
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	})
	f.get = func(_ context.Context, key ring.Key, o quorum.ReadOptions) (quorum.ReadResult, error) {
		if key.Name == "quick" {
			return quorum.ReadResult{}, nil
		}
		time.Sleep(25 * time.Millisecond)
		if key.Name == "failed" {
			return quorum.ReadResult{}, &request.Error{
				Code: api.CodeQuorumTimeout, Replicas: []api.ReplicaReceipt{
					{Replica: api.Replica{Node: "n3", MS: 24, Error: "no answer in time"}},
				},
			}
		}
		return quorum.ReadResult{Receipt: f.full(f.receipt(2), o.FullReceipt)}, nil
	}
	ask := func(key string) {
		t.Helper()
		req, err := http.NewRequest(http.MethodGet, url+"/v1/kv/b/"+key, nil)
		require.NoError(t, err)
		req.Header.Set("Traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
		req.Header.Set("X-Request-Id", "mine")
		send(t, req)
	}
	ask("quick")
	ask("late")
	ask("failed")
	got := log.String()
	for _, want := range []string{
		`msg="slow request" request_id=mine op=get bucket=b`, "partition=", "before_replicas=",
		"n1 fsynced after 1.2 ms; n2 no answer in time after 0.0 ms",
		"status=504", "n3 no answer in time after 24.0 ms", "trace_id=0af7651916cd43dd",
	} {
		assert.Contains(t, got, want)
	}
	if n := strings.Count(got, "slow request"); n != 2 {
		t.Errorf("%d requests were slow, want 2:\n%s", n, got)
	}
	var rate rateLimiter
	allowed := 0
	for range 3 * maxSlowLogsPerSecond {
		if rate.allow(1_800_000_000, maxSlowLogsPerSecond) {
			allowed++
		}
	}
	assert.Equal(t, maxSlowLogsPerSecond, allowed, "lines in one second")
	assert.True(t, rate.allow(1_800_000_001, maxSlowLogsPerSecond), "the next second must allow a line")
}

// Floods of denials and changes are rate-limited, and crowd out neither the records of other users
// nor any change of cluster metadata.
func TestAuditRateLimits(t *testing.T) {
	f := newReplica(t)
	log := &lockedBuffer{}
	guest := f.addUser(t, "guest", time.Time{}, "read *", "write b")
	shop := f.addUser(t, "shop", time.Time{}, "read b")
	inBubble(t, f, func(c *Config) {
		c.Anonymous = 0
		c.Audit = AuditChanges
		c.IsAdminPassword = func(password string) bool { return password == "secret" }
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	}, func(t *testing.T, p *pipes, _ *Server) {
		long := strings.Repeat("%00", 1000)
		for i := range auditsPerMinute + 5 {
			p.status(rawRequest("", "GET /v1/kv/b/"+long, ""))
			p.status(rawRequest(guest, "PUT /v1/kv/other/"+long, ""))
			p.status(rawRequest(guest, "DELETE /v1/kv/b?prefix="+long, ""))
			got := p.status(rawRequest(guest, "PUT /v1/cluster/backup", `{"ended":"1999-01-01T00:00:00Z"}`))
			if i < auditsPerMinute {
				require.Equal(t, http.StatusOK, got, "backup %d", i)
			} else {
				require.NotEqual(t, http.StatusOK, got, "backup %d", i)
			}
		}
		p.status(rawRequest(shop, "PUT /v1/kv/b/k", ""))
		p.status(rawRequest("secret", "PUT /v1/cluster/read-only", `{"reason":"maintenance"}`))
		p.status(rawRequest("secret", "PUT /v1/buckets/b", `{"mistake":"hidden"}`))
	})
	got := log.String()
	for text, want := range map[string]int{
		"outcome=unauthenticated":                   auditsPerMinute,
		"outcome=permission_denied":                 auditsPerMinute + 1,
		`action="DELETE /v1/kv"`:                    auditsPerMinute,
		`change="{\"ended\":\"1999-01-01T00:00:00Z`: auditsPerMinute,
		"user=shop":                  1,
		`\"reason\":\"maintenance\"`: 1,
		"hidden":                     0,
	} {
		if n := strings.Count(got, text); n != want {
			t.Errorf("%d lines have %s, want %d", n, text, want)
		}
	}
	assert.LessOrEqual(t, len(got), 300_000, "bytes in the log")
}

func TestAuditRateLimitOfAnonymousClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		audits := newAuditLog(slog.New(slog.DiscardHandler))
		for range 2 {
			for i := range anonymousAuditsPerMinute + 1 {
				require.Equal(t, i < anonymousAuditsPerMinute, audits.allow(auditRateKey{host: fmt.Sprint(i)}), "whether address %d is logged", i)
			}
			time.Sleep(time.Minute)
		}
	})
}

// A request that fails before authorization is rate-limited like a denial, whatever its error is.
func TestAuditLimitsUnauthorizedRequests(t *testing.T) {
	f := newReplica(t)
	log := &lockedBuffer{}
	reader := f.addUser(t, "reader", time.Time{}, "read b")
	inBubble(t, f, func(c *Config) {
		c.Anonymous = 0
		c.Audit = AuditWrites
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	}, func(t *testing.T, p *pipes, _ *Server) {
		for range auditsPerMinute + 5 {
			p.status(rawRequest("one", "PUT /v1/kv/b/k", "", "Authorization: Bearer another"))
			p.status(rawRequest(reader, "PUT /v1/kv/b/k?unknown=1", ""))
		}
	})
	if n := strings.Count(log.String(), "msg=audit"); n != 2*auditsPerMinute {
		t.Errorf("got %d lines, want %d", n, 2*auditsPerMinute)
	}
}

func TestAuditShowsThatPasswordIsSet(t *testing.T) {
	body := []byte(`{"grants":[],"password_hash":"abcd"}`)
	if got, want := describeChange("users", http.StatusOK, body), `{"grants":[],"password_hash":"(hidden)"}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAuditHidesRestoredKeysAndUsers(t *testing.T) {
	body := []byte(`{"keys":["alice"],"sealed":"AAAA"}`)
	if got, want := describeChange("backup", http.StatusOK, body), `{"keys":"(hidden)","sealed":"(hidden)"}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAuditOfPasswordHashes(t *testing.T) {
	log := &lockedBuffer{}
	inBubble(t, newReplica(t), func(c *Config) {
		c.Audit = AuditChanges
		c.IsAdminPassword = func(password string) bool { return password == "secret" }
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	}, func(t *testing.T, p *pipes, _ *Server) {
		p.status(rawRequest("secret", "GET /v1/users", ""))
		p.status(rawRequest("secret", "GET /v1/users?hashes=true", ""))
	})
	got := log.String()
	assert.Equal(t, 1, strings.Count(got, "msg=audit"), got)
	assert.Contains(t, got, `action="GET /v1/users?hashes=true"`)
}

func TestAuditOfAbortedRequest(t *testing.T) {
	f := newReplica(t)
	f.put = func(context.Context, ring.Key, request.Value, quorum.WriteOptions) (quorum.WriteResult, error) {
		panic(http.ErrAbortHandler)
	}
	log := &lockedBuffer{}
	inBubble(t, f, func(c *Config) {
		c.Audit = AuditWrites
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	}, func(t *testing.T, p *pipes, _ *Server) {
		_, _, err := p.ask("PUT", "/v1/kv/b/k", "1")
		assert.Error(t, err, "the connection was not cut")
	})
	assert.Contains(t, log.String(), "key=k outcome=aborted")
}

func TestOnlyReadersSeeTheNameOfALargeGroup(t *testing.T) {
	f := newReplica(t)
	passwords := map[string]string{
		`"group":"sha256:2bd8"`: f.addUser(t, "observer", time.Time{}, "observe"),
		`"group":"alice"`:       f.addUser(t, "reader", time.Time{}, "observe", "read b"),
	}
	_, server := serve(t, f, func(*Config) {})
	for want, password := range passwords {
		r := httptest.NewRequest(http.MethodGet, "http://127.0.0.1/v1/node", nil)
		r.Header.Set("Authorization", "Bearer "+password)
		w := httptest.NewRecorder()
		server.ServeHTTP(w, r)
		assert.Contains(t, w.Body.String(), want)
	}
}
