package cli

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// filesIn returns the files in a folder of a backup location, and fails unless there are so many.
func filesIn(t *testing.T, location, folder string, want int) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(location, folder, "*"))
	require.NoError(t, err)
	require.Len(t, files, want, folder)
	return files
}

// makeUnreadable replaces a file with a link to itself, because permissions do not stop root.
func makeUnreadable(t *testing.T, file string) {
	t.Helper()
	require.NoError(t, os.Remove(file))
	require.NoError(t, os.Symlink(file, file))
}

func makeDamaged(t *testing.T, file string) {
	t.Helper()
	require.NoError(t, os.Truncate(file, 10))
}

func TestUnusableManifestDoesNotEndEncryption(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	put, _ := keysOf(t, c)
	put("carts", "a", "1", client.Options{})
	//lint:ignore SA1019 X25519 keys must keep working, because existing backups use them.
	key, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	encrypt := "--encrypt-to=" + key.Recipient().String()

	location := t.TempDir()
	run(shell.ExitOK, "backed up", "backup", location, encrypt)
	makeUnreadable(t, filesIn(t, location, "backups", 1)[0])
	run(shell.ExitFailure, "check the permissions", "backup", location)
	run(shell.ExitFailure, "check the permissions", "backup", location, encrypt)

	location = t.TempDir()
	run(shell.ExitOK, "backed up", "backup", location, encrypt)
	makeDamaged(t, filesIn(t, location, "backups", 1)[0])
	run(shell.ExitFailure, "add --encrypt-to", "backup", location)
	filesIn(t, location, "data", 3) // one range, its index, and the digests
	run(shell.ExitOK, "warning: skipping a backup", "backup", location, encrypt)
	filesIn(t, location, "backups", 2)
}

// A restore uses an older backup instead of an unusable one only if the user selects it.
func TestRestoreDoesNotFallBack(t *testing.T) {
	const first = "2000-01-01T00:00:00Z" // when a bubble begins
	const second = "2000-01-01T01:00:00Z"
	for name, test := range map[string]struct {
		spoil    func(*testing.T, string)
		manifest int
		at       string
		want     int
		said     string
	}{
		"newest damaged":           {makeDamaged, 1, "", shell.ExitFailure, "--at " + first},
		"newest unreadable":        {makeUnreadable, 1, "", shell.ExitFailure, "check the permissions"},
		"chosen damaged":           {makeDamaged, 1, "2000-01-01", shell.ExitFailure, "--at " + first},
		"older damaged":            {makeDamaged, 0, "", shell.ExitOK, "from the backup of " + second},
		"older unreadable":         {makeUnreadable, 0, "", shell.ExitFailure, "--at " + second},
		"chosen before damaged":    {makeDamaged, 1, first, shell.ExitOK, "from the backup of " + first},
		"chosen before unreadable": {makeUnreadable, 1, "2000-01-01T00:30:00Z", shell.ExitOK, "from the backup of " + first},
		"chosen after unreadable":  {makeUnreadable, 0, second, shell.ExitOK, "from the backup of " + second},
	} {
		t.Run(name, func(t *testing.T) {
			location := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				addBackupOfOneKey(t, location, time.Time{})
				time.Sleep(time.Hour)
				addBackupOfOneKey(t, location, time.Time{})
			})
			test.spoil(t, filesIn(t, location, "backups", 2)[test.manifest])
			f := newFake(t)
			args := []string{"restore", location, "--overwrite"}
			if test.at != "" {
				args = append(args, "--at", test.at)
			}
			stdout, stderr, code := rondo(t, f, "", args...)
			assert.Equal(t, test.want, code)
			assert.Contains(t, stdout+stderr, test.said)
			if code != shell.ExitOK {
				assert.Zero(t, f.puts, "writes of a refused restore")
			}
		})
	}
}

// An unreadable file may be intact, so it is no reason to settle for older data.
func TestRestoreOfUnreadableData(t *testing.T) {
	location := backupOfOneKey(t, time.Time{})
	for _, file := range filesIn(t, location, "data", 2) {
		makeUnreadable(t, file)
	}
	for _, users := range []string{"--users=false", "--users=true"} {
		_, stderr, code := rondo(t, newFake(t), "", "restore", location, users)
		assert.Equal(t, shell.ExitFailure, code, users)
		assert.Contains(t, stderr, "check the permissions", users)
		assert.NotContains(t, stderr, "--at", users)
	}
}
