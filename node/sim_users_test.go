package node

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/ring"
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

// addAdmin creates a user with the grant admin, and returns the header that authenticates it.
func (a *apiTest) addAdmin(name string) []string {
	var user api.User
	created := a.ok("n1", "POST", "users/"+name, `{"grants":["admin"]}`)
	require.NoError(a.t, json.Unmarshal([]byte(created.Body), &user))
	return []string{"Authorization", "Bearer " + user.Password}
}

// changeRequest is a request with a path below /v1/, or with the name of a DynamoDB operation.
type changeRequest struct{ method, path, body string }

// revocations are the ways in which the admin eve can lose her rights.
var revocations = []changeRequest{
	{"DELETE", "users/eve", ""},
	{"PUT", "users/eve", `{"grants":["observe"]}`},
	{"PUT", "users/eve/password", "{}"},
}

// callStaleNode has n3 miss one change, and accept a request just before it reaches the others again.
func (a *apiTest) callStaleNode(missed, r changeRequest, header []string) apiResponse {
	a.do("split n1 n2 / n3 for 200ms")
	var committing sync.WaitGroup
	defer committing.Wait()
	committing.Go(func() { // the response waits for n3
		assert.Equal(a.t, "200", a.call("n1", missed.method, missed.path, missed.body).summary())
	})
	time.Sleep(150 * time.Millisecond)
	if strings.HasPrefix(r.path, "DynamoDB") {
		return a.callPath("n3", r.method, "/", r.body, append(header, "X-Amz-Target", r.path)...)
	}
	return a.call("n3", r.method, r.path, r.body, header...)
}

func TestRevokedUserChangesNothingThroughStaleNode(t *testing.T) {
	t.Parallel()
	const table = `{"TableName":"items","BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"k","KeyType":"HASH"}],"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"}]}`
	for i, r := range []changeRequest{
		{"POST", "users/mallory", `{"grants":["admin"]}`},
		{"PUT", "users/eve", `{"grants":["admin"]}`},
		{"PUT", "users/eve/password", "{}"},
		{"DELETE", "users/eve", ""},
		{"PUT", "buckets/b", linearizableSettings},
		{"PATCH", "buckets/b", `{"ttl":"1h"}`},
		{"PUT", "buckets/b", "{}"},
		{"DELETE", "buckets/b?drop=true", ""},
		{"POST", "DynamoDB_20120810.CreateTable", table},
		{"POST", "cluster/ring", `{"set":{"n2":{"weight":2}}}`},
		{"PUT", "cluster/ring/limit", `{"bytes_per_s":1000000}`},
		{"PUT", "cluster/read-only", `{"reason":"test"}`},
		{"POST", "cluster/lineage", ""},
		{"POST", "cluster/backup/secret", ""},
	} {
		t.Run(r.method+" "+r.path, func(t *testing.T) {
			withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
				a.createBucket("b", `{"ttl":"2h"}`)
				eve := a.addAdmin("eve")
				members := a.s.up()[0].running().members
				before := members.Layout().Revision()

				got := a.callStaleNode(revocations[i%len(revocations)], r, eve)
				assert.Contains(t, got.Body, "has been revoked", got.Detail)
				a.do("wait 5s")
				assert.Equal(t, before+1, members.Layout().Revision(), "only the revocation may commit")
			})
		})
	}
}

// The first proposal loses to an unrelated change, so the user is checked again before the second.
func TestAdminRevokesItselfThroughStaleNode(t *testing.T) {
	t.Parallel()
	for _, r := range revocations {
		t.Run(r.method+" "+r.path, func(t *testing.T) {
			withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
				unrelated := changeRequest{"POST", "users/bob", `{"grants":["observe"]}`}
				assert.Equal(t, "200", a.callStaleNode(unrelated, r, a.addAdmin("eve")).summary())
			})
		})
	}
}

// Rebuilds and forced failovers are agreed on in a Paxos register of their own.
func TestRebuildChecksItsCaller(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n2 n3")
		revoked := errors.New("revoked")
		ctx := topology.WithAuthorizer(t.Context(), func(*ring.Layout) error { return revoked })
		_, _, err := a.s.up()[0].running().topology.StartChange(ctx, api.RingChange{Rebuild: true, AcceptLoss: true})
		assert.ErrorIs(t, err, revoked)
	})
}
