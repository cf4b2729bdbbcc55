package port

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"
)

// CertificateFiles is a certificate and its key, each in a file in PEM. It is safe for concurrent
// use.
type CertificateFiles struct {
	certificate, key string // names of the files
	log              *slog.Logger

	mu     sync.Mutex
	looked time.Time // when the files were last read
	read   []byte    // what they had
	now    *tls.Certificate
	fault  string    // why the files cannot be used now, as logged
	warned time.Time // when the log last said that the certificate expires, or is not valid
}

// filesTick is the shortest time between two looks at the files.
const filesTick = time.Second

const (
	expiryWarning = 14 * 24 * time.Hour // how long before its end the log warns of a certificate
	warnAgain     = time.Hour
	followTick    = time.Minute
)

// LoadCertificate reads a certificate, with those between it and its authority, and its key. A nil
// logger discards. A certificate that has expired is logged, not refused: the node is still of use
// to the other nodes.
func LoadCertificate(certificate, key string, log *slog.Logger) (*CertificateFiles, error) {
	f := &CertificateFiles{
		certificate: certificate, key: key, log: cmp.Or(log, slog.New(slog.DiscardHandler)),
	}
	if err := f.load(); err != nil {
		return nil, err
	}
	f.warn()
	return f, nil
}

// load reads the files, and replaces the certificate if they have changed.
func (f *CertificateFiles) load() error {
	f.looked = time.Now()
	certificate, err := os.ReadFile(f.certificate)
	if err != nil {
		return fmt.Errorf("read the certificate for HTTPS: %w", err)
	}
	key, err := os.ReadFile(f.key)
	if err != nil {
		return fmt.Errorf("read the key for HTTPS: %w", err)
	}
	read := append(certificate, key...)
	if bytes.Equal(read, f.read) {
		return nil
	}
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		return fmt.Errorf("certificate %s with key %s: %w", f.certificate, f.key, err)
	}
	if err := checkValidity(&pair); err != nil && f.now != nil && checkValidity(f.now) == nil {
		return fmt.Errorf("certificate %s: %w", f.certificate, err)
	}
	f.read = read
	f.now = &pair
	f.warned = time.Time{}
	return nil
}

// checkValidity returns an error if clients refuse a certificate now because of its dates.
func checkValidity(c *tls.Certificate) error {
	now := time.Now()
	if now.After(c.Leaf.NotAfter) {
		return fmt.Errorf("it expired at %s", c.Leaf.NotAfter.Format(time.RFC3339))
	}
	if now.Before(c.Leaf.NotBefore) {
		return fmt.Errorf("it is not valid before %s", c.Leaf.NotBefore.Format(time.RFC3339))
	}
	return nil
}

// warn logs, at most once in warnAgain, that the certificate in use is not valid or expires soon.
func (f *CertificateFiles) warn() {
	if time.Since(f.warned) < warnAgain {
		return
	}
	if err := checkValidity(f.now); err != nil {
		f.log.Error("clients refuse the certificate for HTTPS: replace it", "file", f.certificate, "error", err)
		f.warned = time.Now()
		return
	}
	if time.Until(f.now.Leaf.NotAfter) < expiryWarning {
		f.log.Warn("the certificate for HTTPS expires soon: renew it", "file", f.certificate, "expires", f.now.Leaf.NotAfter)
		f.warned = time.Now()
	}
}

// Follow looks at the files and at the certificate's dates until ctx ends, so that the log warns
// even while no client connects.
func (f *CertificateFiles) Follow(ctx context.Context) {
	ticker := time.NewTicker(followTick)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			f.current()
		}
	}
}

// Expires returns when the certificate in use expires.
func (f *CertificateFiles) Expires() time.Time { return f.current().Leaf.NotAfter }

// Certificate returns the certificate, for tls.Config.GetCertificate. It notices new files within a
// second. While they cannot be used, it returns the certificate that was there before.
func (f *CertificateFiles) Certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return f.current(), nil
}

func (f *CertificateFiles) current() *tls.Certificate {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.looked) < filesTick {
		return f.now
	}
	before, fault := f.now, ""
	if err := f.load(); err != nil {
		fault = err.Error()
	}
	switch {
	case fault != "" && fault != f.fault:
		f.log.Error("the new certificate for HTTPS cannot be used: the node keeps the one that it "+
			"has", "error", fault)
	case f.now != before:
		f.log.Info("the certificate for HTTPS was replaced", "file", f.certificate, "valid until",
			f.now.Leaf.NotAfter)
	}
	f.fault = fault
	f.warn()
	return f.now
}
