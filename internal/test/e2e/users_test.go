//go:build system

package e2e

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// refusedIn is how long the tests wait for a node to reject a removed user.
// node.TestRemovedUserIsRefusedInTime checks the guaranteed two seconds, in virtual time.
const refusedIn = 30 * time.Second

// securedCluster is a secured cluster of three nodes, with HTTPS certificates from an external CA. Each
// node has its own files, and logs at the most verbose level.
type securedCluster struct {
	t         *testing.T
	nodes     []*process
	authority *secret.Secret    // the CA that issues the nodes' HTTPS certificates
	shown     map[string][]byte // by node: the certificate in its file, in DER
}

func startClosed(t *testing.T) *securedCluster {
	t.Helper()
	c := &securedCluster{t: t, shown: map[string][]byte{}}
	var err error
	c.authority, err = secret.New(fmt.Appendf(nil, "%064x", 1))
	require.NoError(t, err)
	c.nodes = startClusterWith(t, 3, func(_ int, p *proc.Process) {
		p.SecretFile = p.Data + ".secret"
		c.write(p.SecretFile, []byte(firstSecret))
		c.certify(p)
		p.Args = []string{
			"--audit", "all", "--log-level", "debug",
			"--http-cert", p.Data + ".crt", "--http-key", p.Data + ".key",
		}
	})
	return c
}

func (c *securedCluster) write(file string, b []byte) {
	c.t.Helper()
	require.NoError(c.t, os.WriteFile(file, b, 0o600))
}

// certify gives a node a new certificate.
func (c *securedCluster) certify(p *proc.Process) {
	c.t.Helper()
	certificate, key := inspect.Certificate(c.t, c.authority, p.Host)
	block, _ := pem.Decode(certificate)
	c.shown[p.Name] = block.Bytes
	c.write(p.Data+".crt", certificate)
	c.write(p.Data+".key", key)
}

// dial returns a client for one node that authenticates as u, or as admin if u is nil.
func (c *securedCluster) dial(p *process, u *api.User) *client.Client {
	config := client.Config{Nodes: []string{p.url}}
	var err error
	if u == nil {
		config, err = p.Client()
	} else {
		config.User, config.Password = u.Name, u.Password
		config.TLS = &tls.Config{RootCAs: c.authority.CACertPool()}
	}
	one, fault := client.New(config)
	assert.NoError(c.t, errors.Join(err, fault))
	return one
}

// add creates a user with a bucket.
func (c *securedCluster) add(name string) *api.User {
	c.t.Helper()
	root := c.dial(c.nodes[0], nil)
	defer root.Close()
	u, err := admin.AddUser(c.t.Context(), root, name, api.UserChange{
		Grants: []string{"write " + name},
	})
	require.NoError(c.t, err, "add %s", name)
	require.Empty(c.t, u.Unreachable, "add %s", name)
	return u
}

// use writes and reads as a user through one node, reconnecting periodically, until ctx is done or
// a request fails.
func (c *securedCluster) use(ctx context.Context, p *process, u *api.User) (served int, err error) {
	for err == nil && ctx.Err() == nil {
		one := c.dial(p, u)
		for range 50 {
			path := "/v1/kv/" + u.Name + "/" + p.Name + "/" + strconv.Itoa(served%100)
			err = one.Do(c.t.Context(), client.Request{
				Method: http.MethodPut, Path: path, Body: []byte(inspect.Hidden),
			}, nil)
			if err == nil {
				err = one.Do(c.t.Context(), client.Request{Path: path}, nil)
			}
			if err != nil {
				break
			}
			served++
			if !pause(ctx, 5*time.Millisecond) {
				break
			}
		}
		one.Close()
	}
	return served, err
}

// load runs the users' workloads until stop is called. stop checks that no request has failed.
func (c *securedCluster) load(nodes []*process, users ...*api.User) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var group sync.WaitGroup
	for _, u := range users {
		for _, p := range nodes {
			group.Go(func() {
				served, err := c.use(ctx, p, u)
				assert.NoError(c.t, err, "%s: requests of user %s", p.Name, u.Name)
				assert.NotZero(c.t, served, "%s: requests of user %s", p.Name, u.Name)
			})
		}
	}
	return func() {
		cancel()
		group.Wait()
	}
}

// refused starts a user's workload on the nodes. The returned function checks that every node
// rejected the user soon after the given time, and not before.
func (c *securedCluster) refused(u *api.User, nodes ...*process) (since func(time.Time)) {
	type end struct {
		node string
		at   time.Time
		err  error
	}
	ends := make(chan end, len(nodes))
	for _, p := range nodes {
		go func() {
			_, err := c.use(c.t.Context(), p, u)
			var refusal *client.Error
			if !errors.As(err, &refusal) || refusal.Err != nil {
				// The node closes the connection of a slow request whose user is no longer
				// authorized.
				_, err = c.use(c.t.Context(), p, u)
			}
			ends <- end{p.Name, time.Now(), err}
		}()
	}
	return func(moment time.Time) {
		c.t.Helper()
		limit := time.After(time.Until(moment.Add(refusedIn)))
		for range nodes {
			select {
			case e := <-ends:
				var refusal *client.Error
				if assert.ErrorAs(c.t, e.err, &refusal, "%s: user %s", e.node, u.Name) {
					assert.Equal(c.t, http.StatusUnauthorized, refusal.Status, "%s: user %s", e.node, u.Name)
				}
				assert.GreaterOrEqual(c.t, e.at, moment, "%s has refused %s too early", e.node, u.Name)
				c.t.Logf("%s refuses %s after %v", e.node, u.Name, e.at.Sub(moment))
			case <-limit:
				c.t.Fatalf("a node still serves %s after %v", u.Name, refusedIn)
			}
		}
	}
}

// remove removes a user, and checks that exactly the unreached nodes were not notified.
func (c *securedCluster) remove(u *api.User, unreached ...string) {
	c.t.Helper()
	root := c.dial(c.nodes[0], nil)
	defer root.Close()
	removed, err := admin.RemoveUser(c.t.Context(), root, u.Name)
	if assert.NoError(c.t, err) {
		assert.True(c.t, slices.Equal(unreached, removed.Unreachable), "unreachable nodes: got %v, want %v", removed.Unreachable, unreached)
	}
}

// A node that was paused while a user was removed rejects the user after it resumes. No node stores
// a password.
func TestRemovedUserIsRefused(t *testing.T) {
	t.Parallel()
	c := startClosed(t)
	alice, bob := c.add("alice"), c.add("bob")
	stop := c.load(c.nodes[:2], bob)
	refused := c.refused(alice, c.nodes[:2]...)
	c.nodes[2].freeze()
	began := time.Now()
	c.remove(alice, "n3")
	refused(began)
	c.nodes[2].resume()
	c.refused(alice, c.nodes[2])(time.Now())
	stop()
	for _, p := range c.nodes {
		p.drain()
	}
	files := 0
	err := filepath.WalkDir(filepath.Dir(c.nodes[0].Data), func(
		path string, e fs.DirEntry, err error,
	) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		files++
		for _, text := range []string{alice.Password, bob.Password} {
			if bytes.Contains(b, []byte(text)) {
				t.Errorf("a password is in %s", path)
			}
		}
		return err
	})
	require.NoError(t, err, "looked at %d files", files)
	assert.GreaterOrEqual(t, files, 10, "looked at %d files", files)
}

// Users are removed during a three-step rotation of the cluster secret and a renewal of all
// certificates. All nodes reject them in time, and no request by another user fails.
func TestSecretAndCertificateRotationUnderLoad(t *testing.T) {
	t.Parallel()
	c := startClosed(t)
	var leaving []*api.User
	var refused []func(time.Time)
	for i := range 3 {
		u := c.add("leaves" + strconv.Itoa(i))
		leaving, refused = append(leaving, u), append(refused, c.refused(u, c.nodes...))
	}
	stop := c.load(c.nodes, c.add("alice"), c.add("bob"))
	next := strings.Repeat("fedcba9876543210", 4) + "\n"
	for i, lines := range []string{firstSecret + next, next + firstSecret, next} {
		for _, p := range c.nodes {
			c.write(p.SecretFile, []byte(lines))
			c.certify(p.Process)
		}
		began := time.Now()
		c.remove(leaving[i])
		refused[i](began)
		c.follow(lines)
	}
	stop()
	old, err := secret.New([]byte(firstSecret))
	require.NoError(t, err)
	former := &api.User{Name: "admin", Password: old.AdminPassword()}
	c.refused(former, c.nodes...)(time.Now())
}

// follow waits until each node reports that all nodes have these secret lines, and serves its new
// certificate.
func (c *securedCluster) follow(lines string) {
	c.t.Helper()
	want, err := secret.New([]byte(lines))
	require.NoError(c.t, err)
	_, accepts := want.Fingerprints()
	eventually(c.t, 30*time.Second, func(ctx context.Context) error {
		for _, p := range c.nodes {
			root := c.dial(p, nil)
			seen, err := admin.Cluster(ctx, root)
			root.Close()
			if err != nil {
				return err
			}
			for _, m := range seen.Members {
				if !slices.Equal(m.Secret, accepts) {
					return fmt.Errorf("%s says that %s accepts %v, want %v", p.Name, m.Name, m.Secret, accepts)
				}
			}
			conn, err := tls.Dial("tcp", net.JoinHostPort(p.Host, strconv.Itoa(p.HTTP)), &tls.Config{RootCAs: c.authority.CACertPool()})
			if err != nil {
				return err
			}
			shown := conn.ConnectionState().PeerCertificates[0].Raw
			if err := conn.Close(); err != nil {
				return err
			}
			if !bytes.Equal(shown, c.shown[p.Name]) {
				return fmt.Errorf("%s shows its old certificate", p.Name)
			}
		}
		return nil
	})
}
