package node

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestCommandsKeepAndDeleteBackupsThroughNodes(t *testing.T) {
	startSignalHandling()
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("k")
		j.rondo(shell.ExitOK, "succeeded", "job", "backup", "--keep-until", "2999-01-01")
		j.rondo(shell.ExitOK, " of older files", "job", "backup")
		id := j.backups()[0].ID
		j.rondo(shell.ExitOK, `"allow_unencrypted":true`, "job", "restore", id, "--allow-unencrypted", "-o", "json")

		j.rondo(shell.ExitFailure, "kept until 2999-01-01", "backup", "delete", id, "--yes")
		j.rondo(shell.ExitOK, "is kept", "backup", "keep", id, "--until", "2998-01-01")
		j.rondo(shell.ExitOK, "kept until 2998-01-01T23:59:59Z", "backup", "list")
		j.rondo(shell.ExitOK, "released", "backup", "keep", id, "--release", "--force")
		j.rondo(shell.ExitOK, "deletion job", "backup", "delete", id, "--yes")
		j.rondo(shell.ExitNotFound, "no backup", "backup", "delete", id, "--yes")
		j.rondo(shell.ExitNotFound, "no such backup", "backup", "keep", id, "--release")
		assert.Len(t, j.backups(), 1)
		assert.Contains(t, j.ok("n1", http.MethodGet, "events", "").Body, "requested the deletion of backup "+id)
	})
}
