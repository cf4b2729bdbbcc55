package node

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// addShop creates a user and a key, and returns a function that reads the key as that user.
func (a *apiTest) addShop() (status func(*apiTest) int) {
	var user struct{ Password string }
	require.NoError(a.t, json.Unmarshal([]byte(a.ok("n1", http.MethodPost, "users/shop", `{"grants":["write carts"]}`).Body), &user))
	a.ok("n1", http.MethodPut, "kv/carts/k", "1")
	return func(target *apiTest) int {
		return target.call("n1", http.MethodGet, "kv/carts/k", "", "Authorization", "Bearer "+user.Password).Status
	}
}

func withSecuredJobs(t *testing.T, configure func(*jobs.Config), test func(t *testing.T, j *jobTest)) {
	startSignalHandling()
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		require.NoError(t, a.s.enableSecret())
		test(t, newJobTest(a, newSimLocation(), "cluster 1", configure))
	})
}

func TestDefaultBackupBringsUsersBack(t *testing.T) {
	withSecuredJobs(t, nil, func(t *testing.T, j *jobTest) {
		status := j.addShop()
		j.ok("n1", http.MethodPost, "backups?wait=1m", "")
		require.NoError(t, j.s.writeSecret(1, 0)) // in the middle of a rotation

		target := j.target(func(s *simulation) {
			s.secretFile = j.s.secretFile
			s.configureJobs = j.s.configureJobs
		})
		assert.NotContains(t, target.ok("n1", http.MethodPost, restoreLatest+"?wait=1m", `{"users":false}`).Body, "shop")
		target.rondo(shell.ExitOK, "created users: shop", "job", "restore", "latest")
		assert.Equal(t, http.StatusOK, status(target))

		for _, cluster := range []*apiTest{j.apiTest, target} {
			cluster.ok("n1", http.MethodDelete, "users/shop", "")
			cluster.rondo(shell.ExitOK, "bring", "job", "restore", "latest")
			assert.Equal(t, http.StatusUnauthorized, status(cluster), "a removed user")
			cluster.rondo(shell.ExitOK, "created users: shop", "job", "restore", "latest", "--users")
			assert.Equal(t, http.StatusOK, status(cluster))
		}
	})
}

// Compose and Helm set --backup-users.
func TestUnencryptedBackupRevealsNoUsers(t *testing.T) {
	withSecuredJobs(t, func(c *jobs.Config) { c.Users = true }, func(t *testing.T, j *jobTest) {
		j.addShop()
		var listed api.Users
		require.NoError(t, json.Unmarshal([]byte(j.ok("n1", http.MethodGet, "users?hashes=true", "").Body), &listed))
		j.ok("n1", http.MethodPost, "backups?wait=1m", "")

		decoder, err := zstd.NewReader(nil)
		require.NoError(t, err)
		defer decoder.Close()
		var all []byte
		j.location.mu.Lock()
		defer j.location.mu.Unlock()
		for name, data := range j.location.files {
			if strings.HasPrefix(name, "data/") {
				data, err = decoder.DecodeAll(data, nil)
				require.NoError(t, err, name)
			}
			all = append(all, data...)
		}
		assert.Contains(t, string(all), `"sealed"`)
		assert.NotContains(t, string(all), listed.Users[0].PasswordHash)
		assert.NotContains(t, string(all), "write carts")
	})
}

func TestRestoreWithAnotherSecretFailsForUsers(t *testing.T) {
	withSecuredJobs(t, nil, func(t *testing.T, j *jobTest) {
		status := j.addShop()
		place := j.apiTest.backUp()
		target := j.target(func(s *simulation) {
			s.secretFile = j.s.secretFile + "-other"
			require.NoError(t, s.writeSecret(7))
		})
		target.rondo(shell.ExitFailure, "a cluster secret that this cluster does not have", "restore", place)
		target.wantValue("n1", "kv/carts/k", "1")
		target.rondo(shell.ExitOK, "1 already present", "restore", place, "--skip-users")
		target.rondo(shell.ExitUsage, "add --users", "restore", place, "--bucket", "carts", "--old-secret-file", j.s.secretFile)
		target.rondo(shell.ExitOK, "created users: shop", "restore", place, "--old-secret-file", j.s.secretFile)
		assert.Equal(t, http.StatusOK, status(target))
	})
}

func TestRestoreFailsForUsersThatCouldNotBeSealed(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		a.addShop()
		a.target().rondo(shell.ExitFailure, "had no secret to seal them", "restore", a.backUp())
	})
}
