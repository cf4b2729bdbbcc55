package cli

import (
	"os"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// The tests of these commands without a URL are in package node.

func oldestBackupID(t *testing.T, location string) string {
	t.Helper()
	files, err := store.Open(location, os.LookupEnv)
	require.NoError(t, err)
	catalog, err := backup.ReadCatalog(t.Context(), files)
	require.NoError(t, err)
	require.NotEmpty(t, catalog)
	return catalog[0].ID()
}

func TestKeepAndDeleteBackup(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	put, _ := keysOf(t, c)
	put("carts", "a", "1", client.Options{})
	location := t.TempDir()
	run(shell.ExitUsage, "in the past", "backup", location, "--keep-until", "2020-01-01")
	run(shell.ExitOK, "kept until 2999-01-01T23:59:59Z", "backup", location, "--keep-until", "2999-01-01")
	id := oldestBackupID(t, location)

	run(shell.ExitUsage, "not the ID of a backup", "backup", "delete", location, "--yes")
	run(shell.ExitUsage, "--yes", "backup", "delete", location, id)
	run(shell.ExitUsage, "either --until", "backup", "keep", location, id)
	run(shell.ExitUsage, "either --until", "backup", "keep", location, id, "--release", "--until", "2999-01-01")
	run(shell.ExitFailure, "rondo backup keep --release", "backup", "delete", location, id, "--yes", "--force")
	run(shell.ExitOK, "is kept", "backup", "keep", location, id, "--until", "2998-01-01")

	for _, file := range filesIn(t, location, "data", 3) {
		makeDamaged(t, file)
	}
	run(shell.ExitOK, "1 damaged backup", "backup", location)
	run(shell.ExitOK, "damaged, kept until 2998-01-01T23:59:59Z", "backup", "list", location)
	run(shell.ExitOK, "released", "backup", "keep", location, id, "--release")
	run(shell.ExitOK, "deleted the backup of "+id, "backup", "delete", location, id, "--yes")
	run(shell.ExitNotFound, "rondo backup list", "backup", "delete", location, id, "--yes")
	run(shell.ExitOK, "no damage found", "backup", "verify", location)
	run(shell.ExitOK, " of older files", "backup", location)
}

func TestBackupLocationOfAnotherCluster(t *testing.T) {
	t.Parallel()
	_, run := realCluster(t)
	location := backupOfOneKey(t, time.Time{})
	id := oldestBackupID(t, location)
	run(shell.ExitFailure, "take the location over with --force", "backup", location)
	run(shell.ExitFailure, "add --force", "backup", "delete", location, id, "--yes")
	run(shell.ExitFailure, "add --force", "backup", "keep", location, id, "--release")

	const noNode = "--node=http://127.0.0.1:1"
	run(shell.ExitUnavailable, "add --force", "backup", "keep", location, id, "--release", noNode)
	run(shell.ExitOK, "released", "backup", "keep", location, id, "--release", "--force", noNode)
	run(shell.ExitOK, "backed up", "backup", location, "--force")
	run(shell.ExitOK, "deleted", "backup", "delete", location, id, "--yes", "--force", noNode)
	run(shell.ExitOK, "backed up", "backup", location)
}

func TestFailedBackupReportsWhatItPruned(t *testing.T) {
	t.Parallel()
	_, run := realCluster(t)
	location := t.TempDir()
	//lint:ignore SA1019 X25519 keys must keep working, because existing backups use them.
	key, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	for range 3 {
		run(shell.ExitOK, "backed up", "backup", location, "--encrypt-to", key.Recipient().String())
	}
	lastWeek := time.Now().AddDate(0, 0, -7)
	require.NoError(t, os.Chtimes(filesIn(t, location, "backups", 3)[0], lastWeek, lastWeek))

	// It fails because it lacks --encrypt-to.
	run(shell.ExitFailure, "removed 1 old backup", "backup", location, "--keep", "1h")
}
