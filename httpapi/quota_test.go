package httpapi

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// rawRequest formats a request. line is its method and target; an empty password sends none.
func rawRequest(password, line, body string, headers ...string) string {
	if password != "" {
		headers = append(headers, "Authorization: Bearer "+password)
	}
	headers = append(headers, "Host: x", fmt.Sprint("Content-Length: ", len(body)))
	return line + " HTTP/1.1\r\n" + strings.Join(headers, "\r\n") + "\r\n\r\n" + body
}

// hold sends a request on a new connection, and does not read the response.
func (p *pipes) hold(request string) net.Conn {
	c := p.Dial()
	go io.WriteString(c, request)
	synctest.Wait()
	return c
}

// statusOn reads the head of a response, and returns its status; 0 = the connection was closed.
func statusOn(c net.Conn) int {
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return 0
	}
	return resp.StatusCode
}

// status sends a request on a connection of its own.
func (p *pipes) status(request string) int {
	c := p.hold(request)
	defer c.Close()
	return statusOn(c)
}

// connSet collects connections, to close them at the end of a test.
type connSet []net.Conn

func (s *connSet) add(c net.Conn) net.Conn {
	*s = append(*s, c)
	return c
}

func (s *connSet) close() {
	for _, c := range *s {
		c.Close()
	}
}

// For one minute, a user and an unauthenticated client try to exhaust memory, connections and watch
// slots, and to fill the log. The latter is tested without permissions and with anonymous read
// access.
func TestOthersAreServedDuringAnAttack(t *testing.T) {
	for _, anonymous := range []auth.Action{0, auth.Read} {
		f := newReplica(t)
		log := &lockedBuffer{}
		guest := f.addUser(t, "guest", time.Time{}, "read files")
		shop := f.addUser(t, "shop", time.Time{}, "write orders")
		large := oneValue(strings.Repeat("x", 100<<10))
		f.get = func(_ context.Context, key ring.Key, o quorum.ReadOptions) (quorum.ReadResult, error) {
			if key.Name == "large" && !o.Memory.TryGrow(100<<10) {
				return quorum.ReadResult{}, request.OverloadedError("too many bytes")
			}
			return quorum.ReadResult{Object: large, Receipt: f.receipt(2)}, nil
		}
		inBubble(t, f, func(c *Config) {
			c.Anonymous = anonymous
			c.IsAdminPassword = func(password string) bool { return password == "secret" }
			c.MaxConnections = 32
			c.MaxRequests = 12
			c.Memory = budget.NewStage("test", 500<<10)
			c.Audit = AuditChanges
			c.Logger = slog.New(slog.NewTextHandler(log, nil))
		}, func(t *testing.T, p *pipes, _ *Server) {
			var held connSet
			defer held.close()
			attacks := []string{
				"GET /v1/kv/files/large?raw=true", "GET /v1/kv/files/small?raw=true", "GET /v1/watch/files",
				"GET /livez", "PUT /v1/kv/files/" + strings.Repeat("\x80", 1000),
			}
			for round := range 2 * len(attacks) {
				for range 36 {
					held.add(p.hold(rawRequest(guest, attacks[round%len(attacks)], "")))
					held.add(p.hold(rawRequest("", attacks[round%len(attacks)], "")))
				}
				for _, request := range []string{
					rawRequest(shop, "PUT /v1/kv/orders/k", strings.Repeat("x", 20<<10)),
					rawRequest(shop, "GET /v1/watch/orders", ""),
					rawRequest("", "GET /livez", ""),
					rawRequest("secret", "GET /v1/cluster", ""),
				} {
					began := time.Now()
					what := fmt.Sprintf("anonymous %v, round %d: %.30s", anonymous, round, request)
					assert.Equal(t, http.StatusOK, p.status(request), what)
					assert.LessOrEqual(t, time.Since(began), time.Second, what)
				}
				time.Sleep(6 * time.Second)
			}
		})
		assert.LessOrEqual(t, len(log.String()), 200_000, "anonymous %v", anonymous)
	}
}

func TestQuotaAppliesOnlyAmongSeveralUsers(t *testing.T) {
	for _, c := range []struct {
		grant, other string
		want         int
	}{
		{"write *", "observe", 8},
		{"admin", "read b", 8},
		{"write *", "read b", 4},
	} {
		f := newReplica(t)
		password := f.addUser(t, "app", time.Time{}, c.grant)
		f.addUser(t, "other", time.Time{}, c.other)
		inBubble(t, f, func(c *Config) {
			c.Anonymous = 0
			c.MaxConnections = 16
		}, func(t *testing.T, p *pipes, _ *Server) {
			var held connSet
			defer held.close()
			watchers := 0
			for statusOn(held.add(p.hold(rawRequest(password, "GET /v1/watch/b", "")))) == http.StatusOK {
				watchers++
			}
			assert.Equal(t, c.want, watchers, "%+v", c)
		})
	}
}

// A bucket takes one of the node's watch.MaxBuckets for each level at which it is watched.
func TestWatchLevelsCountAgainstQuota(t *testing.T) {
	f := newReplica(t)
	greedy := f.addUser(t, "greedy", time.Time{}, "read *")
	other := f.addUser(t, "other", time.Time{}, "read b")
	inBubble(t, f, func(c *Config) { c.MaxConnections = 8 * watch.MaxBuckets }, func(t *testing.T, p *pipes, _ *Server) {
		var held connSet
		defer held.close()
		for i := range watch.MaxBuckets / 2 {
			for _, level := range []string{"quorum", "local"} {
				held.add(p.hold(rawRequest(greedy, fmt.Sprintf("GET /v1/watch/b%d?r=%s", i, level), "")))
			}
		}
		assert.Equal(t, http.StatusOK, p.status(rawRequest(other, "GET /v1/watch/b", "")), "another user")
	})
}

// New connections get in at the limit, and a user with few connections keeps them.
func TestConnectionLimit(t *testing.T) {
	f := newReplica(t)
	log := &lockedBuffer{}
	shop := rawRequest(f.addUser(t, "shop", time.Time{}, "read b"), "HEAD /v1/kv/b/k", "")
	guest := rawRequest(f.addUser(t, "guest", time.Time{}, "read b"), "HEAD /v1/kv/b/k", "")
	inBubble(t, f, func(c *Config) {
		c.Anonymous = 0
		c.MaxConnections = 16
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
	}, func(t *testing.T, p *pipes, s *Server) {
		var held connSet
		defer held.close()
		oldest := held.add(p.hold(shop))
		statusOn(oldest)
		for _, request := range []string{rawRequest("", "HEAD /livez", ""), guest} {
			for range 32 {
				if statusOn(held.add(p.hold(request))) == 0 {
					t.Fatalf("no response to %s", request)
				}
			}
		}
		go io.WriteString(oldest, shop)
		assert.Equal(t, http.StatusNotFound, statusOn(oldest), "on the oldest connection")
		assert.Equal(t, 16, s.port.OpenConnections(), "open connections")
	})
	got := log.String()
	assert.Equal(t, 1, strings.Count(got, "\n"), "the log has")
	assert.Contains(t, got, "LimitNOFILE", "the log has")
}

func TestAnonymousClientsHaveAShareInTheCoordinator(t *testing.T) {
	f := newReplica(t)
	f.addUser(t, "shop", time.Time{}, "write orders")
	var user string
	f.get = func(ctx context.Context, _ ring.Key, _ quorum.ReadOptions) (quorum.ReadResult, error) {
		user = request.UserOf(ctx)
		return quorum.ReadResult{Object: oneValue("x"), Receipt: f.receipt(2)}, nil
	}
	inBubble(t, f, func(c *Config) { c.Anonymous = auth.Read }, func(t *testing.T, p *pipes, _ *Server) {
		assert.Equal(t, http.StatusOK, p.status(rawRequest("", "GET /v1/kv/files/k", "")))
		assert.NotEmpty(t, user)
	})
}
