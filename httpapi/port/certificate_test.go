package port

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/inspect"
)

// A certificate is logged before and after its expiry, and an expired one never replaces a valid
// one.
func TestCertificateExpires(t *testing.T) {
	dir := t.TempDir()
	certificateFile := filepath.Join(dir, "tls.crt")
	keyFile := filepath.Join(dir, "tls.key")
	synctest.Test(t, func(t *testing.T) {
		write := func(certificate, key []byte) {
			err := errors.Join(os.WriteFile(certificateFile, certificate, 0o600), os.WriteFile(keyFile, key, 0o600))
			require.NoError(t, err)
		}
		var logs bytes.Buffer
		log := slog.New(slog.NewTextHandler(&logs, nil))
		logged := func(text string) {
			t.Helper()
			if n := strings.Count(logs.String(), text); n != 1 {
				t.Errorf("%d lines with %q, want 1:\n%s", n, text, &logs)
			}
			logs.Reset()
		}
		oldCertificate, oldKey := inspect.Certificate(t, newSecret(t), "x")
		write(oldCertificate, oldKey)
		f, err := LoadCertificate(certificateFile, keyFile, log)
		require.NoError(t, err)
		follow := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 3*reloadInterval)
			defer cancel()
			f.ReloadLoop(ctx)
		}

		time.Sleep(time.Until(f.ExpiresAt()) - expiryWarning)
		follow()
		logged("expires soon")
		time.Sleep(expiryWarning)
		follow()
		logged("clients will reject the TLS certificate")
		_, err = LoadCertificate(certificateFile, keyFile, log)
		require.NoError(t, err)
		logged("clients will reject the TLS certificate")

		write(inspect.Certificate(t, newSecret(t), "x"))
		follow()
		logged("was replaced")
		write(oldCertificate, oldKey)
		follow()
		logged("it expired at")
		if f.ExpiresAt().Before(time.Now()) {
			t.Error("an expired certificate has replaced a valid one")
		}
	})
}

// stalledLog blocks each write until it is closed.
type stalledLog chan struct{}

func (s stalledLog) Write(b []byte) (int, error) {
	<-s
	return len(b), nil
}

// Handshakes continue while a reload is blocked. A stalled log simulates a stalled disk.
func TestHandshakesDoNotWaitForReload(t *testing.T) {
	dir := t.TempDir()
	certificateFile := filepath.Join(dir, "tls.crt")
	keyFile := filepath.Join(dir, "tls.key")
	synctest.Test(t, func(t *testing.T) {
		certificate, key := inspect.Certificate(t, newSecret(t), "x")
		require.NoError(t, errors.Join(os.WriteFile(certificateFile, certificate, 0o600), os.WriteFile(keyFile, key, 0o600)))
		log := make(stalledLog)
		defer close(log)
		f, err := LoadCertificate(certificateFile, keyFile, nil)
		require.NoError(t, err)
		f.log = slog.New(slog.NewTextHandler(log, nil))
		require.NoError(t, os.Remove(keyFile))
		go f.ReloadLoop(t.Context())
		time.Sleep(2 * reloadInterval)

		served := make(chan bool, 1)
		go func() {
			got, err := f.Certificate(nil)
			assert.NoError(t, err)
			assert.NotNil(t, got)
			assert.NotZero(t, f.ExpiresAt())
			served <- true
		}()
		synctest.Wait()
		assert.Len(t, served, 1, "a handshake must not wait for the files")
	})
}
