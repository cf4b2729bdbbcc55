package cli

import (
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// An encrypted backup restores keys, and users with their passwords, even if the location also
// contains a damaged manifest.
func TestEncryptedBackupWithUsers(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	put, want := keysOf(t, c)
	must := func(err error) {
		t.Helper()
		require.NoError(t, err)
	}
	//lint:ignore SA1019 X25519 keys must keep working, because existing backups use them.
	key, err := age.GenerateX25519Identity()
	must(err)
	identity := filepath.Join(t.TempDir(), "key.txt")
	must(os.WriteFile(identity, []byte(key.String()+"\n"), 0o600))
	place := t.TempDir()

	put("carts", "a", "1", client.Options{})
	alice, err := admin.AddUser(t.Context(), c, "alice", api.UserChange{Grants: []string{"read carts"}})
	must(err)
	run(shell.ExitOK, "backed up 1 key", "backup", place)
	run(shell.ExitFailure, "made without users", "restore", place, "--users")
	run(shell.ExitFailure, "is not encrypted", "restore", place, "--identity", identity)
	run(shell.ExitOK, "backed up 1 key", "backup", place, "--users", "--encrypt-to", key.Recipient().String())
	run(shell.ExitFailure, "add --encrypt-to", "backup", place)
	run(shell.ExitFailure, "check the path", "backup", filepath.Join(place, "missing", "disk"))
	run(shell.ExitOK, "only checksums", "backup", "verify", place)
	run(shell.ExitOK, "no damage found", "backup", "verify", place, "--identity", identity)

	must(os.WriteFile(filepath.Join(place, "backups", "2020-01-01T00-00-00Z-1.json"), []byte(`{}`), 0o600))
	run(shell.ExitFailure, "is not a manifest", "backup", "verify", place)
	run(shell.ExitFailure, "warning: skipping a backup", "backup", "list", place)

	run(shell.ExitOK, "", "user", "remove", "alice")
	run(shell.ExitOK, "", "delete", "carts", "a")
	run(shell.ExitFailure, "is encrypted", "restore", place)
	run(shell.ExitOK, "would restore 1 user", "restore", place, "--identity", identity, "--users", "--dry-run")
	run(shell.ExitOK, "restored 1 user", "restore", place, "--identity", identity, "--users")
	run(shell.ExitOK, "skipped 1 that exist", "restore", place, "--identity", identity, "--users")
	want("carts", "a", "1")

	asAlice, err := client.New(client.Config{Nodes: []string{alice.From}, User: "alice", Password: alice.Password})
	must(err)
	defer asAlice.Close()
	_, err = asAlice.Get(t.Context(), "carts", "a")
	must(err)
	_, err = admin.UsersWithHashes(t.Context(), asAlice)
	assert.Error(t, err, "a user who is no admin got the password hashes")
}
