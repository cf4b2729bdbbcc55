package port

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/textfile"
)

const (
	reloadInterval  = time.Second         // between two reads of the files
	expiryWarning   = 14 * 24 * time.Hour // how long before its expiry a certificate is warned about
	warningInterval = time.Hour           // between two warnings
)

// CertificateFiles is a TLS certificate and its private key, loaded from two PEM files and reloaded
// when they change. It is safe for concurrent use.
type CertificateFiles struct {
	certFile string
	keyFile  string
	log      *slog.Logger

	// current is all that handshakes access, so they never wait for the disk or the log.
	current atomic.Pointer[tls.Certificate]

	// After LoadCertificate, only ReloadLoop uses these.
	loaded      []byte    // the contents of both files from which current was parsed
	lastError   string    // the reload error that was last logged; "" after a success
	lastWarning time.Time // about the validity period of current
}

// LoadCertificate loads a certificate chain and its private key. log may be nil. An expired certificate
// is logged but accepted, because the node can still serve as a replica for the other nodes.
func LoadCertificate(certFile, keyFile string, log *slog.Logger) (*CertificateFiles, error) {
	f := &CertificateFiles{
		certFile: certFile,
		keyFile:  keyFile,
		log:      cmp.Or(log, slog.New(slog.DiscardHandler)),
	}
	if err := f.load(); err != nil {
		return nil, err
	}
	f.warnOfExpiry()
	return f, nil
}

// Certificate returns the most recently loaded certificate, for tls.Config.GetCertificate. It never
// blocks. Changed files take effect only while ReloadLoop runs.
func (f *CertificateFiles) Certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return f.current.Load(), nil
}

// ExpiresAt returns when the current certificate expires.
func (f *CertificateFiles) ExpiresAt() time.Time { return f.current.Load().Leaf.NotAfter }

// ReloadLoop reloads the files every second, and warns before the certificate expires, until ctx
// ends. Only one call may run at a time.
func (f *CertificateFiles) ReloadLoop(ctx context.Context) {
	ticker := time.NewTicker(reloadInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			f.reload()
			f.warnOfExpiry()
		}
	}
}

// reload calls load, and logs a new certificate or a new error.
func (f *CertificateFiles) reload() {
	previous := f.current.Load()
	if err := f.load(); err != nil {
		if err.Error() != f.lastError {
			f.log.Error("cannot reload the TLS certificate; keeping the current one", "error", err)
		}
		f.lastError = err.Error()
		return
	}

	f.lastError = ""
	if current := f.current.Load(); current != previous {
		f.log.Info("the TLS certificate was replaced", "file", f.certFile, "expires", current.Leaf.NotAfter)
	}
}

// load reads the files, and replaces the certificate if they have changed. It never replaces a
// certificate that is within its validity period by one that is not.
func (f *CertificateFiles) load() error {
	certPEM, err := textfile.ReadFile(f.certFile)
	if err != nil {
		return fmt.Errorf("read the TLS certificate: %w", err)
	}
	keyPEM, err := textfile.ReadFile(f.keyFile)
	if err != nil {
		return fmt.Errorf("read the TLS key: %w", err)
	}
	contents := slices.Concat(certPEM, keyPEM)
	if bytes.Equal(contents, f.loaded) {
		return nil
	}

	next, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return fmt.Errorf("certificate %s with key %s: %w", f.certFile, f.keyFile, err)
	}
	current := f.current.Load()
	currentIsValid := current != nil && checkValidity(current) == nil
	if err := checkValidity(&next); err != nil && currentIsValid {
		return fmt.Errorf("certificate %s: %w", f.certFile, err)
	}

	f.loaded = contents
	f.current.Store(&next)
	f.lastWarning = time.Time{}
	return nil
}

// warnOfExpiry logs, at most once per warningInterval, that the current certificate is not valid or
// expires soon.
func (f *CertificateFiles) warnOfExpiry() {
	if time.Since(f.lastWarning) < warningInterval {
		return
	}
	current := f.current.Load()
	if err := checkValidity(current); err != nil {
		f.log.Error("clients will reject the TLS certificate: replace it", "file", f.certFile, "error", err)
		f.lastWarning = time.Now()
		return
	}
	if time.Until(current.Leaf.NotAfter) < expiryWarning {
		f.log.Warn("the TLS certificate expires soon: renew it", "file", f.certFile, "expires", current.Leaf.NotAfter)
		f.lastWarning = time.Now()
	}
}

// checkValidity returns an error if the current time is outside a certificate's validity period.
func checkValidity(certificate *tls.Certificate) error {
	now := time.Now()
	leaf := certificate.Leaf
	if now.After(leaf.NotAfter) {
		return fmt.Errorf("it expired at %s", leaf.NotAfter.Format(time.RFC3339))
	}
	if now.Before(leaf.NotBefore) {
		return fmt.Errorf("it is not valid before %s", leaf.NotBefore.Format(time.RFC3339))
	}
	return nil
}
