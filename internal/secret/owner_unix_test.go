//go:build unix

package secret

import (
	"log/slog"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAdviceDoesNotLockTheNodeOut(t *testing.T) {
	adviceFor := func(owner int) string {
		stat := &syscall.Stat_t{Uid: uint32(owner), Gid: uint32(os.Getgid() + 1)}
		info, err := fstest.MapFS{"secret": {Mode: 0o644, Sys: stat}}.Stat("secret")
		require.NoError(t, err)
		var out strings.Builder
		logWorldReadable(slog.New(slog.NewTextHandler(&out, nil)), "secret", info)
		return out.String()
	}
	assert.Contains(t, adviceFor(os.Getuid()), "chmod o=")
	assert.NotContains(t, adviceFor(os.Getuid()+1), "chmod o=")
	assert.Contains(t, adviceFor(os.Getuid()+1), "private directory")
}

func TestAdviceForUnreadableFiles(t *testing.T) {
	assert.ErrorContains(t, permissionError("/etc/rondo/secret"), "change its owner")

	mounted := permissionError("/run/secrets/cluster-secret")
	require.ErrorIs(t, mounted, os.ErrPermission)
	assert.Contains(t, mounted.Error(), "chmod -R a+rX")
	assert.NotContains(t, mounted.Error(), "owner", "changing that on the host needs root")
}
