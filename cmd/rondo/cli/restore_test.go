package cli

import (
	"net/http"
	"strings"
	"testing"
	"time"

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
	catalog, err := backup.ReadCatalog(t.Context(), store.Dir(place))
	if err != nil {
		t.Fatal(err)
	}
	w, err := backup.NewWriter(t.Context(), store.Dir(place), "c", catalog, backup.Recipients{})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.AddUsers(t.Context(), []api.User{{Name: "alice", Grants: []string{"read b/a*"}, PasswordHash: "saved"}}); err != nil {
		t.Fatal(err)
	}
	w.BeginBucket("b", api.DefaultBucket)
	value := api.Value{Data: []byte("1"), ContentType: "application/json", Expires: expires}
	if err := w.Add(t.Context(), "k", []api.Value{value}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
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
	if code != shell.ExitFailure || !strings.Contains(stderr, "1 user could not be restored") {
		t.Errorf("got exit %d:\n%s", code, stderr)
	}
	if got := f.value(t, "b", "k"); string(got) != "1" {
		t.Errorf("got %q", got)
	}
}

func TestRestoreReportsExpiredKeys(t *testing.T) {
	place := backupOfOneKey(t, time.Now().Add(-time.Hour))
	_, stderr, code := rondo(t, newFake(t), "", "restore", place)
	if code != shell.ExitOK || !strings.Contains(stderr, "skipped 1 key: expired") {
		t.Errorf("got exit %d:\n%s", code, stderr)
	}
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
		if code != shell.ExitOK || !strings.Contains(stdout+stderr, want) {
			t.Errorf("hash %s: got exit %d, want %q:\n%s%s", hash, code, want, stdout, stderr)
		}
	}
}
