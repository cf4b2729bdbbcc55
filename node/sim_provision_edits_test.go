package node

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// A provisioning file before and after its passwords have leaked.
const (
	leakedProvisioning = `
users:
  shop: {password_file: shop, grants: [read a, read b]}
  intern: {password_file: intern, grants: [read a]}
`
	revisedProvisioning = `
users:
  shop: {password_file: second, grants: [read a]}
`
)

// withProvisioning is withAPI for three secured nodes that have started with a file.
func withProvisioning(t *testing.T, text string, test func(t *testing.T, a *apiTest)) {
	withAPI(t, []string{"secret"}, func(t *testing.T, a *apiTest) {
		for range 3 {
			a.provision(a.s.add(), text)
		}
		require.NoError(t, a.s.form())
		test(t, a)
	})
}

// rollOut restarts all nodes with a file, one at a time.
func (a *apiTest) rollOut(text string) {
	for _, h := range a.s.hosts {
		a.reprovision(h, text)
	}
}

// wantLogins checks which password files are valid, once all nodes have had time to react. Each entry is a
// file with the user and the grants that it gives.
func (a *apiTest) wantLogins(want ...string) {
	a.t.Helper()
	a.do("wait 6s")
	var got []string
	for _, file := range []string{"shop", "intern", "second", "third"} {
		if response := a.whoAmI("n2", file); response.Status == http.StatusOK {
			user := decodeResponse[api.User](a.t, response)
			got = append(got, fmt.Sprintf("%s: %s %v", file, user.Name, user.Grants))
		}
	}
	assert.Equal(a.t, want, got)
}

func TestEditedFilesRevoke(t *testing.T) {
	withProvisioning(t, leakedProvisioning, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPost, "users/manual", `{"grants":["read a"]}`)
		a.reprovision(a.s.hosts[0], revisedProvisioning)
		assert.Equal(t, http.StatusUnauthorized, a.whoAmI("n3", "shop").Status, "as soon as the first node is ready")
		a.wantLogins("second: shop [read a]")

		a.reprovision(a.s.hosts[1], leakedProvisioning)
		a.wantLogins("second: shop [read a]")
		a.wantPage("n1", "/v1/cluster/health", "the password file of user shop is not in effect")

		a.rollOut(revisedProvisioning)
		a.wantNoProvisioningWarning()
		a.ok("n1", http.MethodGet, "users/manual", "")
		hash := sha256.Sum256([]byte(provisionedPassword("shop")))
		assert.NotContains(t, string(a.s.hosts[0].running().Layout().Part(ring.FileEdits)), fmt.Sprintf("%x", hash[:4]))
	})
}

func TestEditedAdminPasswordFile(t *testing.T) {
	withProvisioning(t, leakedProvisioning, func(t *testing.T, a *apiTest) {
		for _, h := range a.s.hosts {
			h.adminPasswordFile = filepath.Join(a.s.dir, "third")
			h.provisionFile = "" // which says nothing about its users
			a.do("drain "+h.name, "start "+h.name)
			require.NoError(t, a.s.awaitReady(time.Minute))
		}
		assert.Equal(t, http.StatusUnauthorized, a.whoAmI("n2", "admin").Status)
		a.wantLogins("shop: shop [read a read b]", "intern: intern [read a]", "third: admin [admin]")
	})
}

func TestOutdatedFileUndoesNothing(t *testing.T) {
	withProvisioning(t, leakedProvisioning, func(t *testing.T, a *apiTest) {
		a.rollOut(revisedProvisioning + "  new: {password_file: third, grants: [read c]}")
		a.reprovision(a.s.hosts[2], leakedProvisioning)
		a.wantLogins("second: shop [read a]", "third: new [read c]")

		a.do("wipe n3", "settled n1 n2 n3")
		a.wantLogins("second: shop [read a]", "third: new [read c]")

		// On all nodes, it is a deliberate step back, but never to an old password.
		a.rollOut(leakedProvisioning)
		a.wantLogins("second: shop [read a read b]")
		a.wantPage("n1", "/v1/cluster/health", "an old password never returns")

		// Follow the advice.
		a.rollOut("users: {intern: {password_file: shop, grants: [read d]}}")
		a.wantLogins("shop: intern [read d]")
		a.wantNoProvisioningWarning()
	})
}

func TestFilesKeepWhatTheAPIHasChanged(t *testing.T) {
	withProvisioning(t, leakedProvisioning, func(t *testing.T, a *apiTest) {
		withPassword := func(file string) string {
			return fmt.Sprintf(`{"grants":["read z"],"password_hash":"%x"}`, sha256.Sum256([]byte(provisionedPassword(file))))
		}
		a.ok("n1", http.MethodPut, "users/shop", withPassword("second"))
		a.ok("n1", http.MethodPut, "users/shop", withPassword("third"))
		a.ok("n1", http.MethodDelete, "users/intern", "")
		a.ok("n1", http.MethodPost, "users/intern", withPassword("intern"))
		a.rollOut(leakedProvisioning)
		a.wantLogins("intern: intern [read z]", "third: shop [read z]")
		a.wantNoProvisioningWarning()

		// The file gets a password that the API has revoked, and loses a user that the API has created.
		a.rollOut(revisedProvisioning)
		a.wantLogins("intern: intern [read z]", "third: shop [read z]")
	})
}

func TestFileTakesOnlyItsOwnGrants(t *testing.T) {
	withProvisioning(t, "", func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPost, "users/shop", `{"grants":["read a"]}`)
		a.reprovision(a.s.hosts[0], leakedProvisioning)
		a.wantPage("n1", "/v1/users/shop", `["read a","read b"]`)
		a.rollOut("users:")
		a.wantPage("n1", "/v1/users/shop", `["read a"]`)
		a.wantLogins()
	})
}

func TestFileNeverRemovesUserOfTheAPI(t *testing.T) {
	withProvisioning(t, "", func(_ *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPost, "users/shop", `{"grants":["read z"]}`)
		a.rollOut(leakedProvisioning)
		a.rollOut(revisedProvisioning)
		a.rollOut("users:")
		a.wantLogins("second: shop [read z]")
	})
}

func TestDeletingTheLastGrantRevokesIt(t *testing.T) {
	withProvisioning(t, leakedProvisioning, func(_ *testing.T, a *apiTest) {
		a.rollOut("users:\n  shop: {password_file: shop, grants: []}\n  intern:\n    password_file: intern\n    grants:\n")
		a.wantLogins("shop: shop []", "intern: intern []")
		a.wantNoProvisioningWarning()
	})
}

func TestBadEntryRemovesNobody(t *testing.T) {
	withProvisioning(t, leakedProvisioning, func(_ *testing.T, a *apiTest) {
		a.rollOut("users:\n  shop:\n    intern: {password_file: intern, grants: [read a]}")
		a.wantLogins("shop: shop [read a read b]", "intern: intern [read a]")
		a.reprovision(a.s.hosts[0], revisedProvisioning)
		a.wantLogins("second: shop [read a]")
	})
}

// An earlier release has recorded only the grants that it has applied.
func TestUsersOfAnEarlierRelease(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		for name, grants := range map[string]string{"shop": `["read a","read b"]`, "intern": `["read a"]`} {
			hash := sha256.Sum256([]byte(provisionedPassword(name)))
			a.ok("n1", http.MethodPost, "users/"+name, fmt.Sprintf(`{"grants":%s,"password_hash":"%x"}`, grants, hash))
		}
		err := a.s.hosts[0].running().topology.ChangePart(t.Context(), ring.Provisioned, func([]byte) ([]byte, error) {
			return []byte(`{"buckets":{},"users":{"intern":["read a"],"shop":["read a","read b"]}}`), nil
		})
		require.NoError(t, err)

		a.reprovision(a.s.hosts[0], revisedProvisioning)
		a.wantLogins("shop: shop [read a read b]", "intern: intern [read a]")

		// The password may come from the API, so it stays until the file changes again.
		a.rollOut(revisedProvisioning)
		a.wantLogins("shop: shop [read a]")
		a.wantPage("n1", "/v1/cluster/health", "all nodes with a new password")
		a.rollOut(strings.Replace(revisedProvisioning, "second", "third", 1))
		a.wantLogins("third: shop [read a]")
		a.wantNoProvisioningWarning()
	})
}

func TestEditedBucketSettings(t *testing.T) {
	const first = "buckets: {b: {ttl: 1h, index: [x, y]}}"
	withProvisioning(t, first, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		a.ok("n1", http.MethodPatch, "buckets/b", `{"sloppy":true,"index":["manual"]}`)
		a.reprovision(a.s.hosts[0], "buckets: {b: {ttl: 2h, index: [y, z]}}")
		a.reprovision(a.s.hosts[1], first)
		a.do("wait 6s")
		settings := decodeResponse[api.Bucket](t, a.ok("n2", http.MethodGet, "buckets/b", ""))
		assert.Equal(t, "2h", settings.TTL)
		assert.True(t, settings.Sloppy)
		assert.ElementsMatch(t, []string{"manual", "y", "z"}, settings.Index)

		a.reprovision(a.s.hosts[0], "buckets: {b: {ttl: 2h, index: [y, z], n: 2}}")
		a.wantPage("n2", "/v1/cluster/health", "bucket b does not have the settings of its entry")
		a.rollOut("buckets:")
		a.wantValue("n1", "kv/b/k", "1")
		a.wantNoProvisioningWarning()
	})
}
