//go:build system

package perf

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// TestSecured prints the cost of TLS and authorization, by comparing a secured cluster with an
// unsecured one.
func TestSecured(t *testing.T) {
	const few = 10_000 // the cost does not depend on their number
	open := startCluster(t, 3)
	closed := startCluster(t, 3, func(all []*proc.Process) error {
		return proc.Secure(all, filepath.Join(t.TempDir(), "secret"))
	})
	for _, nodes := range [][]*proc.Process{open, closed} {
		drive(t, nodes, load.Config{
			Connections: 64, Keys: few, Load: true, ReadPercent: 100, Duration: time.Second,
			Query: "dw=0",
		})
	}
	user := addUser(t, closed[0], "write bench")
	rows := []*row{
		{name: "CPU per quorum read (r=2 of 3), secured / open"},
		{name: "CPU per quorum write, dw=0, secured / open"},
		{name: "CPU per quorum write, synced, secured / open"},
	}
	for range *rounds {
		for i, c := range []load.Config{
			{ReadPercent: 100, Query: "r=2"}, {Query: "dw=0"}, {},
		} {
			c.Connections, c.Keys = 64, few
			without := drive(t, open, c)
			c.Client = user
			with := drive(t, closed, c)
			rows[i].ratios = append(rows[i].ratios, quotient(with.cpu, without.cpu))
			t.Logf("%s: %v / %v, %.0f / %.0f ops/s", rows[i].name, with.cpu, without.cpu, with.rate, without.rate)
		}
	}
	var b strings.Builder
	printRows(&b, "figure", rows)
	t.Log(b.String())
}

// addUser creates a user with these grants, and returns a client configuration for that user.
func addUser(t *testing.T, node *proc.Process, grants ...string) client.Config {
	t.Helper()
	config, err := node.Client()
	require.NoError(t, err)
	c, err := client.New(config)
	require.NoError(t, err)
	defer c.Close()
	u, err := admin.AddUser(t.Context(), c, "bench", api.UserChange{Grants: grants})
	require.NoError(t, err)
	config.User, config.Password = u.Name, u.Password
	return config
}
