package cli

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// backupOfOneKey writes a backup with the key k of bucket b and one user, and returns its place.
func backupOfOneKey(t *testing.T, expires time.Time) string {
	t.Helper()
	place := t.TempDir()
	addBackupOfOneKey(t, place, expires)
	return place
}

func addBackupOfOneKey(t *testing.T, place string, expires time.Time) {
	t.Helper()
	addBackup(t, place, "c", func(w *backup.Writer) {
		require.NoError(t, w.AddUsers(t.Context(), []api.User{{Name: "alice", Grants: []string{"read b/a*"}, PasswordHash: "saved"}}))
		value := api.Value{Data: []byte("1"), ContentType: "application/json", Expires: expires}
		require.NoError(t, w.Add(t.Context(), "k", []api.Value{value}))
	})
}

// addBackup writes a backup of a cluster, in which fill adds to the bucket b.
func addBackup(t *testing.T, place, cluster string, fill func(*backup.Writer)) {
	t.Helper()
	lineage := func(context.Context) (*api.Lineage, error) { return &api.Lineage{Cluster: cluster}, nil }
	location, err := backup.OpenLocation(t.Context(), store.Dir(place), backup.LocationOptions{Lineage: lineage})
	require.NoError(t, err)
	defer func() { require.NoError(t, location.Close(t.Context())) }()
	require.NoError(t, location.Claim(t.Context()))
	w, err := location.NewWriter(t.Context(), backup.Recipients{})
	require.NoError(t, err)
	w.BeginBucket("b", api.DefaultBucket)
	fill(w)
	_, err = w.Close(t.Context())
	require.NoError(t, err)
}

func jsonValue(text string) []api.Value {
	return []api.Value{{Data: []byte(text), ContentType: "application/json"}}
}

func TestNarrowRestoreSeesRedoLog(t *testing.T) {
	place := t.TempDir()
	addBackup(t, place, "c", func(w *backup.Writer) {
		require.NoError(t, w.Add(t.Context(), "changed", jsonValue("1")))
		require.NoError(t, w.Add(t.Context(), "deleted", jsonValue("1")))
		require.NoError(t, w.AddRedo(t.Context(), "b", "changed", jsonValue("2")))
		require.NoError(t, w.AddRedo(t.Context(), "b", "created", jsonValue("3")))
		require.NoError(t, w.AddRedo(t.Context(), "b", "deleted", nil))
	})
	for _, selection := range [][]string{{"--key", "changed", "--key", "created"}, {"--changed-since", "1h"}} {
		f := newFake(t)
		stdout, stderr, code := rondo(t, f, "", append([]string{"restore", place, "--bucket", "b"}, selection...)...)
		require.Equal(t, shell.ExitOK, code, stderr)
		assert.Contains(t, stdout, "restored 2 keys")
		assert.Equal(t, "2", string(f.value(t, "b", "changed")))
		assert.Equal(t, "3", string(f.value(t, "b", "created")))
	}
	_, stderr, code := rondo(t, newFake(t), "", "restore", place, "--bucket", "b", "--key", "deleted")
	assert.Equal(t, shell.ExitNotFound, code, stderr)
}

func TestRestoreWithoutAdminWritesKeysAndFailsForUsers(t *testing.T) {
	place := t.TempDir()
	addBackup(t, place, "other", func(w *backup.Writer) {
		require.NoError(t, w.AddSealedUsers(t.Context(), api.SealedUsers{Sealed: []byte("sealed")}))
		require.NoError(t, w.Add(t.Context(), "k", jsonValue("1")))
	})
	f := newFake(t)
	f.refuse = func(r *http.Request) (int, string) {
		if r.URL.Path == "/v1/users" {
			return http.StatusForbidden, "permission_denied"
		}
		return 0, ""
	}
	_, stderr, code := rondo(t, f, "", "restore", place)
	assert.NotEqual(t, shell.ExitOK, code)
	assert.Contains(t, stderr, "the users were not restored: only an admin")
	assert.Equal(t, "1", string(f.value(t, "b", "k")))
}

func TestRefusedUserDoesNotStopRestore(t *testing.T) {
	f := newFake(t)
	f.pages["/v1/users"] = `{"users":[]}`
	f.refuse = func(r *http.Request) (int, string) {
		if r.URL.Path == "/v1/users/alice" {
			return http.StatusBadRequest, "invalid_argument"
		}
		return 0, ""
	}
	_, stderr, code := rondo(t, f, "", "restore", backupOfOneKey(t, time.Time{}), "--users")
	assert.Equal(t, shell.ExitFailure, code, stderr)
	assert.Contains(t, stderr, "1 user could not be restored")
	got := f.value(t, "b", "k")
	assert.Equal(t, "1", string(got))
}

func TestRestoreReportsExpiredKeys(t *testing.T) {
	place := backupOfOneKey(t, time.Now().Add(-time.Hour))
	_, stderr, code := rondo(t, newFake(t), "", "restore", place)
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Contains(t, stderr, "skipped 1 key: expired")
}

// After a conflict, only the password hash tells whether this restore has created the user.
func TestRestoreOfUserWithConflict(t *testing.T) {
	place := backupOfOneKey(t, time.Time{})
	for hash, want := range map[string]string{
		"saved": "restored 1 user; skipped 0 that exist",
		"other": "restored 0 users; skipped 1 that exist",
	} {
		f := newFake(t)
		f.pages["/v1/users"] = `{"users":[]}`
		f.refuse = func(r *http.Request) (int, string) {
			if r.Method != http.MethodPost || r.URL.Path != "/v1/users/alice" {
				return 0, ""
			}
			f.pages["/v1/users"] = `{"users":[{"name":"alice","password_hash":"` + hash + `"}]}`
			f.pages["/v1/users/alice"] = `{"name":"alice"}`
			return http.StatusConflict, "conflict"
		}
		stdout, stderr, code := rondo(t, f, "", "restore", place, "--users")
		assert.Equal(t, shell.ExitOK, code, "hash %s", hash)
		assert.Contains(t, stdout+stderr, want, "hash %s", hash)
	}
}

func TestRestoreChecksUsersFirstAndCreatesThemLast(t *testing.T) {
	for refused, forbidden := range map[string]string{"/v1/users": "/v1/kv/", "/v1/kv/b": "/v1/users/"} {
		f := newFake(t)
		f.pages["/v1/users"] = `{"users":[]}`
		f.refuse = func(r *http.Request) (int, string) {
			assert.NotContains(t, r.URL.Path, forbidden, "although %s is refused", refused)
			if strings.HasPrefix(r.URL.Path, refused) {
				return http.StatusUnauthorized, "unauthenticated"
			}
			return 0, ""
		}
		_, stderr, code := rondo(t, f, "", "restore", backupOfOneKey(t, time.Time{}), "--users")
		assert.NotEqual(t, shell.ExitOK, code, stderr)
	}
}
