package node

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
)

// runOnce starts a single node on loopback, waits until it is ready, and stops it. It returns the error of Open.
func runOnce(t *testing.T, dir string, config Config) error {
	config.Data = dir
	config.Name = "n1"
	config.HTTP = "127.0.0.1:0"
	config.Peer = "127.0.0.1:0"
	config.Gossip = "127.0.0.1:0"
	config.Partitions = 8
	config.Cache = minCache
	n, err := New(config, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	if err := n.Open(); err != nil {
		return err
	}
	defer func() { assert.NoError(t, n.Close(t.Context())) }()
	poll.Until(t, "the node is ready", time.Minute, 5*time.Millisecond, func() error {
		ready, reason := n.Ready()
		return poll.Expect(ready, "%s", reason)
	})
	return nil
}

func TestSecuredNodeDoesNotStartOpen(t *testing.T) {
	t.Parallel()
	files := t.TempDir()
	secret := filepath.Join(files, "secret")
	password := filepath.Join(files, "admin")
	require.NoError(t, os.WriteFile(password, []byte(provisionedPassword("admin")), 0o600))

	for name, c := range map[string]struct {
		first, lost, deliberate Config
		advice                  string
		isOfEarlierRelease      bool
	}{
		"secret":             {first: Config{SecretFile: secret}, deliberate: Config{Insecure: true}, advice: "once with --insecure"},
		"only the secret":    {first: Config{SecretFile: secret}, lost: Config{Anonymous: "none"}, deliberate: Config{Insecure: true}, advice: "--secret-file"},
		"anonymous":          {first: Config{Anonymous: "read"}, lost: Config{Insecure: true}, deliberate: Config{Anonymous: "admin"}, advice: "once with --anonymous admin"},
		"an earlier release": {first: Config{SecretFile: secret, AdminPasswordFile: password}, deliberate: Config{Insecure: true}, advice: "has users", isOfEarlierRelease: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			require.NoError(t, runOnce(t, dir, c.first))
			if c.isOfEarlierRelease {
				removeFromIdentity(t, dir, "safeguards", "inode", "born")
			}

			for range 2 { // a refusal must not clear the record
				err := runOnce(t, dir, c.lost)
				require.ErrorIs(t, err, ErrUnprotected)
				assert.ErrorContains(t, err, c.advice)
			}
			require.NoError(t, runOnce(t, dir, c.first), "with its settings restored")
			require.NoError(t, runOnce(t, dir, c.deliberate))
			assert.NoError(t, runOnce(t, dir, Config{}), "after it was opened deliberately")
		})
	}
}

func TestBlankedProvisioningFileStopsTheStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	files := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(files, "shop"), []byte(provisionedPassword("shop")), 0o600))
	runWith := func(text string) error {
		file := filepath.Join(files, "provision.yaml")
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		return runOnce(t, dir, Config{ProvisionFile: file})
	}

	require.NoError(t, runWith("users: {shop: {password_file: shop, grants: [read a]}}"))
	require.ErrorContains(t, runWith("\n"), `write "users: {}"`)
	require.NoError(t, runWith("users: {}"))
	require.NoError(t, runWith(""))
}
