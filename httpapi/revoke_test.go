package httpapi

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

// regrant changes the grants of alice, who keeps her password.
func (f *replica) regrant(t *testing.T, expires time.Time, grants ...auth.Grant) {
	t.Helper()
	list, _ := auth.Decode(f.layout.Load().Part(ring.Users))
	alice, _ := list.User("alice")
	list, err := list.With(alice.WithGrants(grants, expires))
	require.NoError(t, err)
	layout, err := f.layout.Load().WithPart(ring.Users, list.Encode())
	require.NoError(t, err)
	f.layout.Store(layout)
}

// stalledListings is a coordinator whose listings never finish.
type stalledListings struct{ *replica }

func (stalledListings) List(ctx context.Context, _ string, _ quorum.ListOptions) (quorum.ListPage, error) {
	<-ctx.Done()
	return quorum.ListPage{}, ctx.Err()
}

func TestRevocationAbortsRequests(t *testing.T) {
	write := auth.Grant{Action: auth.Write, Bucket: "b"}
	for _, c := range []struct {
		name   string
		change func(t *testing.T, f *replica)
		ends   bool
	}{
		{"new password", func(t *testing.T, f *replica) { f.addUser(t, "alice", time.Time{}, "write b") }, true},
		{"expired", func(t *testing.T, f *replica) { f.regrant(t, time.Now().Add(time.Second), write) }, true},
		{"reduced", func(t *testing.T, f *replica) {
			f.regrant(t, time.Time{}, auth.Grant{Action: auth.Write, Bucket: "b", Prefix: "other"})
		}, true},
		{"extended", func(t *testing.T, f *replica) { f.regrant(t, time.Time{}, auth.Grant{Action: auth.Write}) }, false},
		{"another user", func(t *testing.T, f *replica) { f.addUser(t, "bob", time.Time{}, "read b") }, false},
	} {
		f := newReplica(t)
		alice := f.addUser(t, "alice", time.Time{}, "write b")
		f.objects[ring.NewKey("b", "large")] = oneValue(strings.Repeat("x", 100<<10))
		inBubble(t, f, func(c *Config) {
			c.Anonymous = 0
			c.Coordinator = stalledListings{f}
		}, func(t *testing.T, p *pipes, s *Server) {
			var held connSet
			defer held.close()
			upload := rawRequest(alice, "PUT /v1/kv/b/k?timeout=60s", strings.Repeat("x", 100<<10))
			for _, request := range []string{
				rawRequest(alice, "GET /v1/watch/b", ""), // a stream that is not read
				// Not the key of the import, which stores its first line when it is aborted. That can be one
				// check earlier, and the poll would then finish, but its unread response would block the pipe.
				rawRequest(alice, "GET /v1/kv/b/unchanged?wait=30s", "", "If-None-Match: "+`"none"`),
				rawRequest(alice, "GET /v1/kv/b/large?raw=true", ""),
				rawRequest(alice, "DELETE /v1/kv/b?all=true", ""),
				rawRequest(alice, "GET /v1/export/b", ""),
				strings.TrimSuffix(rawRequest(alice, "POST /v1/import/b", importLine+importLine), importLine),
				upload[:len(upload)-1],
			} {
				held.add(p.hold(request))
			}
			go io.Copy(io.Discard, held.add(p.hold(rawRequest(alice, "GET /v1/watch/b", ""))))
			time.Sleep(time.Second)
			c.change(t, f)
			time.Sleep(2 * time.Second)
			synctest.Wait()
			want := len(held)
			if c.ends {
				want = 0
			}
			if got := s.port.OpenConnections(); got != want {
				t.Errorf("%s: %d requests go on, want %d", c.name, got, want)
			}
			if c.ends {
				assert.Zero(t, s.config.Memory.Used(), "%s: bytes still held", c.name)
			}
		})
	}
}

// slowAgreement commits a change at once, but returns late.
type slowAgreement struct{ *fakeRing }

func (r slowAgreement) ChangePart(ctx context.Context, number ring.Part, change func([]byte) ([]byte, error)) error {
	defer time.Sleep(3 * time.Second)
	return r.fakeRing.ChangePart(ctx, number, change)
}

func TestAdminGetsOwnNewPassword(t *testing.T) {
	f := newReplica(t)
	alice := f.addUser(t, "alice", time.Time{}, "admin")
	inBubble(t, f, func(c *Config) { c.Ring = slowAgreement{&fakeRing{f: f}} }, func(t *testing.T, p *pipes, _ *Server) {
		assert.Equal(t, http.StatusOK, p.status(rawRequest(alice, "PUT /v1/users/alice/password", "{}")))
	})
}
