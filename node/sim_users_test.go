package node

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
)

// Every node rejects a removed user within two seconds. For a node that was paused during the
// removal, the two seconds start when it resumes.
func TestRemovedUserIsRefusedInTime(t *testing.T) {
	const limit = 2 * time.Second
	t.Parallel()
	simulated(t, func(t *testing.T, s *simulation) {
		mustRun(t, s, "secret", "cluster 3")
		nodes, _ := s.urls()
		connect := func(node, user, password string) *client.Client {
			c, err := client.New(client.Config{
				Nodes: []string{node}, Dial: s.dialFromClients, User: user, Password: password, PlainHTTP: true,
			})
			require.NoError(t, err)
			t.Cleanup(c.Close)
			return c
		}
		operator := connect(nodes[0], "", "")
		alice, err := admin.AddUser(t.Context(), operator, "alice", api.UserChange{Grants: []string{"write carts"}})
		require.NoError(t, err)
		refuses := func(node string) bool {
			_, err := connect(node, alice.Name, alice.Password).Put(t.Context(), "carts", "k", []byte("1"))
			var refusal *client.Error
			return errors.As(err, &refusal) && refusal.Status == http.StatusUnauthorized
		}
		for _, node := range nodes {
			if refuses(node) {
				t.Fatalf("%s refuses the user before the removal", node)
			}
		}

		mustRun(t, s, "pause n3 for 30s")
		resumes := time.Now().Add(30 * time.Second)
		removed := make(chan error, 1)
		go func() {
			_, err := admin.RemoveUser(t.Context(), operator, alice.Name)
			removed <- err
		}()
		time.Sleep(limit)
		for _, node := range nodes[:2] {
			if !refuses(node) {
				t.Errorf("%s still serves the user %v after the removal began", node, limit)
			}
		}
		require.NoError(t, <-removed)

		time.Sleep(time.Until(resumes) + limit)
		if !refuses(nodes[2]) {
			t.Errorf("%s still serves the user %v after it resumed", nodes[2], limit)
		}
	})
}
