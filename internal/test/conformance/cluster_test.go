//go:build system && linux

package conformance

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

const (
	// patience limits the wait for anything that must happen eventually.
	patience = 2 * time.Minute
	// requestTimeout is long enough that no call times out, on a busy machine.
	requestTimeout = time.Minute
	pollTick       = 50 * time.Millisecond
)

// The buckets that all scenarios share.
const (
	siblings     = "siblings"
	merged       = "merged"
	linearizable = "linearizable"
	sorted       = "sorted"   // has key groups and an index
	expiring     = "expiring" // has a TTL
)

const (
	sortedIndex  = "owner,name"
	tagIndex     = "tags"  // of merged
	counterIndex = "score" // of merged
)

// cluster is a secured cluster of three nodes.
type cluster struct {
	nodes  []*proc.Process
	secret *secret.Secret
	caFile string
	user   *api.User      // of the clients under test
	admin  *client.Client // prepares and checks keys, without passing through a proxy
}

func startCluster(t *testing.T) *cluster {
	dir := t.TempDir()
	binary, err := proc.Build(dir)
	require.NoError(t, err)
	c := &cluster{caFile: filepath.Join(dir, "ca.pem")}
	c.nodes, err = proc.Loopback(binary, dir, "conformance", 3)
	require.NoError(t, err)

	secretFile := filepath.Join(dir, "secret")
	require.NoError(t, proc.Secure(c.nodes, secretFile))
	c.secret, err = secret.Open(secretFile, nil)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(c.caFile, c.secret.CACertificates(), 0o600))

	t.Cleanup(func() { inspect.End(t, c.nodes...) })
	require.NoError(t, c.heal())
	c.admin, err = c.connect(c.urls()...)
	require.NoError(t, err)
	t.Cleanup(c.admin.Close)
	c.user, err = admin.AddUser(t.Context(), c.admin, "app", api.UserChange{Grants: []string{"write *", "manage *"}})
	require.NoError(t, err)
	c.createBuckets(t)
	return c
}

// createBuckets returns when every node knows the buckets, the indexes and the user.
func (c *cluster) createBuckets(t *testing.T) {
	create := func(name string, settings api.Bucket) {
		settings.N = len(c.nodes)
		settings.Resolve = cmp.Or(settings.Resolve, "siblings")
		poll.Until(t, "the bucket "+name, patience, pollTick, func() error {
			_, err := admin.SetBucket(t.Context(), c.admin, name, settings)
			return err
		})
	}
	for _, name := range []string{linearizable, "orders", "sales"} {
		create(name, api.Bucket{Consistency: "linearizable"})
	}
	create(merged, api.Bucket{Resolve: "merge", Index: []string{tagIndex, counterIndex}})
	create(expiring, api.Bucket{TTL: "24h"})
	create(sorted, api.Bucket{Group: "/", Index: []string{sortedIndex}})

	for _, url := range c.urls() {
		db, err := client.New(client.Config{Nodes: []string{url}, TLS: c.tlsConfig(), User: c.user.Name, Password: c.user.Password})
		require.NoError(t, err)
		for index, bucket := range map[string]string{sortedIndex: sorted, tagIndex: merged, counterIndex: merged} {
			poll.Until(t, "the index "+index, patience, pollTick, func() error {
				_, err := db.With(client.Options{R: "all"}).FindPage(t.Context(), bucket, client.Query{By: index}, "")
				return err
			})
		}
		db.Close()
	}
}

func (c *cluster) urls() (urls []string) {
	for _, node := range c.nodes {
		urls = append(urls, node.URL())
	}
	return urls
}

func (c *cluster) tlsConfig() *tls.Config {
	return &tls.Config{RootCAs: c.secret.CACertPool(), ServerName: secret.ServerName}
}

// connect returns a client for the administrator.
func (c *cluster) connect(urls ...string) (*client.Client, error) {
	return client.New(client.Config{
		Nodes:    urls,
		Timeout:  requestTimeout,
		TLS:      c.tlsConfig(),
		User:     auth.AdminName,
		Password: c.secret.AdminPassword(),
	})
}

// heal starts and resumes nodes as needed, and waits until each can write to all others.
func (c *cluster) heal() error {
	for _, node := range c.nodes {
		revive := node.Start
		if node.Running() {
			revive = node.Resume
		}
		if err := revive(); err != nil {
			return err
		}
	}
	return poll.WaitContext(context.Background(), patience, pollTick, func(ctx context.Context) error {
		for _, node := range c.nodes {
			if err := c.checkHealth(ctx, node); err != nil {
				return fmt.Errorf("%s: %w", node.Name, err)
			}
		}
		return nil
	})
}

func (c *cluster) checkHealth(ctx context.Context, node *proc.Process) error {
	db, err := c.connect(node.URL())
	if err != nil {
		return err
	}
	defer db.Close()
	if err := admin.CheckReady(ctx, db); err != nil {
		return err
	}
	status, err := admin.Cluster(ctx, db)
	if err != nil {
		return err
	}
	for _, member := range status.Members {
		if member.Health != "alive" {
			return fmt.Errorf("%s is %s", member.Name, member.Health)
		}
	}
	_, err = db.With(client.Options{W: "all"}).Put(ctx, siblings, node.Name, nil)
	return err
}
