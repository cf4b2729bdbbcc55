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

	"github.com/rondodb/rondo/internal/test/inspect"
)

// The log tells of a certificate before and after it expires, and an expired one never replaces a
// valid one.
func TestCertificateExpires(t *testing.T) {
	dir := t.TempDir()
	certificateFile := filepath.Join(dir, "tls.crt")
	keyFile := filepath.Join(dir, "tls.key")
	synctest.Test(t, func(t *testing.T) {
		write := func(certificate, key []byte) {
			err := errors.Join(os.WriteFile(certificateFile, certificate, 0o600), os.WriteFile(keyFile, key, 0o600))
			if err != nil {
				t.Fatal(err)
			}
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
		if err != nil {
			t.Fatal(err)
		}
		follow := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 3*followTick)
			defer cancel()
			f.Follow(ctx)
		}

		time.Sleep(time.Until(f.Expires()) - expiryWarning)
		follow()
		logged("expires soon")
		time.Sleep(expiryWarning)
		follow()
		logged("clients refuse the certificate")
		if _, err := LoadCertificate(certificateFile, keyFile, log); err != nil {
			t.Fatal(err)
		}
		logged("clients refuse the certificate")

		write(inspect.Certificate(t, newSecret(t), "x"))
		follow()
		logged("was replaced")
		write(oldCertificate, oldKey)
		follow()
		logged("it expired at")
		if f.Expires().Before(time.Now()) {
			t.Error("an expired certificate has replaced a valid one")
		}
	})
}
