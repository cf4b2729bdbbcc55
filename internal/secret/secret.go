// Package secret loads the cluster secret, and derives from it everything that nodes need to
// authenticate each other: a key for gossip packets, a certificate authority, the password of the
// user admin, a key for the users in backups, and a public fingerprint.
//
// The file holds one to four secrets, one per line. The first is the primary secret, which the node
// uses; all are accepted. An operator can therefore rotate the secret without a restart, in three
// edits on every node: append the new line, move it to the top, and remove the old one.
package secret

import (
	"bytes"
	"cmp"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/atomicfile"
	"github.com/rondodb/rondo/internal/textfile"
)

const (
	maxLines     = 4
	lineBytes    = 32
	pollInterval = time.Second // between checks of the file
)

// Secret is the secret of one cluster. All methods are safe for concurrent use.
type Secret struct {
	path  string
	log   *slog.Logger
	lines atomic.Pointer[[]*derivedKeys] // at least one; immutable
	read  []byte                         // the file's last valid contents; only WatchFile uses it
}

// derivedKeys holds everything that is derived from one line of the secret file.
type derivedKeys struct {
	fingerprint string
	password    string            // of admin
	packets     cipher.AEAD       // encrypts gossip packets
	users       cipher.AEAD       // encrypts the users in backups
	authority   *x509.Certificate // the CA certificate
	key         *ecdsa.PrivateKey // the CA's private key
}

// Open reads the secret from a file, and creates the file with a random secret if it does not
// exist. Nodes that share the file and start at the same time agree on one secret.
func Open(path string, log *slog.Logger) (*Secret, error) {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	b, err := ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if err := createSecretFile(path); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, fmt.Errorf("the cluster secret %s does not exist (check --secret-file, RONDO_SECRET_FILE), and cannot be created: %w", path, err)
		}
		b, err = ReadFile(path)
		log.Warn("created a new cluster secret, because the file did not exist: for a new cluster, copy it to every node; to join an existing cluster, replace it with that cluster's secret", "file", path)
	}
	if err != nil {
		return nil, fmt.Errorf("read cluster secret: %w", err)
	}
	if info, err := os.Stat(path); err == nil && isExposed(path, info.Mode()) {
		logWorldReadable(log, path, info)
	}
	s, err := New(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	s.path = path
	s.log = log
	s.read = b
	s.logCAChecksum()
	return s, nil
}

// New returns the secret with these lines: one to four, each of 64 hexadecimal digits.
func New(text []byte) (*Secret, error) {
	s := &Secret{log: slog.New(slog.DiscardHandler)}
	if err := s.Replace(text); err != nil {
		return nil, err
	}
	return s, nil
}

// Replace changes the lines. After an error they are as before.
func (s *Secret) Replace(text []byte) error {
	lines, err := parseSecretFile(text)
	if err != nil {
		return err
	}
	s.lines.Store(&lines)
	return nil
}

// createSecretFile writes a new secret to a file that must not exist. No reader ever sees a part of it.
func createSecretFile(path string) error {
	text := make([]byte, lineBytes)
	rand.Read(text) // never fails
	return atomicfile.Create(path, func(file *os.File) error {
		_, err := fmt.Fprintf(file, "%x\n", text)
		return err
	})
}

func parseSecretFile(text []byte) ([]*derivedKeys, error) {
	var lines []*derivedKeys
	for _, digits := range bytes.Fields(text) {
		raw, err := hex.DecodeString(string(digits))
		if err != nil || len(raw) != lineBytes {
			return nil, fmt.Errorf("line %d is not a cluster secret: write %d hexadecimal digits, as from \"openssl rand -hex %d\"", len(lines)+1, 2*lineBytes, lineBytes)
		}
		l, err := deriveKeys(raw)
		if err != nil {
			return nil, err
		}
		lines = append(lines, l)
	}
	if len(lines) < 1 || len(lines) > maxLines {
		return nil, fmt.Errorf("%d lines of secrets: write 1 to %d", len(lines), maxLines)
	}
	return lines, nil
}

// deriveKeys computes everything that depends on one line, with HKDF (RFC 5869) and a label for each
// purpose.
func deriveKeys(raw []byte) (*derivedKeys, error) {
	key := func(label string) []byte {
		k, err := hkdf.Key(sha256.New, raw, nil, "rondo "+label, 32)
		if err != nil {
			panic("secret: " + err.Error()) // only for keys that are too long
		}
		return k
	}
	l := &derivedKeys{
		fingerprint: hex.EncodeToString(key("fingerprint")[:4]),
		password:    "rondo_" + hex.EncodeToString(key("admin")),
	}
	for label, aead := range map[string]*cipher.AEAD{"gossip": &l.packets, "backup users": &l.users} {
		block, err := aes.NewCipher(key(label))
		if err != nil {
			return nil, fmt.Errorf("derive the key of %s: %w", label, err)
		}
		*aead, err = cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return nil, fmt.Errorf("derive the key of %s: %w", label, err)
		}
	}
	var err error
	label := "authority"
	for l.key == nil { // about one in 2³² numbers is too large for a key
		l.key, err = ecdsa.ParseRawPrivateKey(elliptic.P256(), key(label))
		if err != nil {
			label += "+"
		}
	}
	l.authority, err = newCACertificate(l.key, l.fingerprint)
	return l, err
}

// WatchFile reloads the file whenever it changes, until ctx ends. If the file is unreadable or
// invalid, the current secret stays in effect.
func (s *Secret) WatchFile(ctx context.Context) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	last := s.read
	for fault := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		b, err := textfile.ReadFile(s.path)
		changed := !bytes.Equal(b, last)
		last = b
		if changed || err == nil && bytes.Equal(b, s.read) {
			continue // wait for two equal reads, because the file may be half written
		}
		if err == nil {
			err = s.Replace(b)
		}
		if err != nil {
			if text := err.Error(); text != fault {
				fault = text
				s.log.Error("cannot reload the cluster secret; keeping the current one", "file", s.path, "error", err)
			}
			continue
		}
		fault = ""
		s.read = b
		uses, accepts := s.Fingerprints()
		s.log.Info("the cluster secret has changed", "uses", uses, "accepts", accepts)
		s.logCAChecksum()
	}
}

// logCAChecksum logs the SHA-256 of CACertificates, with which an operator can verify a download.
func (s *Secret) logCAChecksum() {
	sum := sha256.Sum256(s.CACertificates())
	s.log.Info("the CA certificate is at /v1/ca.pem: verify your copy with sha256sum", "ca_sha256", hex.EncodeToString(sum[:]))
}

// Fingerprints returns the fingerprint of the primary secret, and those of all accepted ones. They
// reveal nothing about the secrets.
func (s *Secret) Fingerprints() (uses string, accepts []string) {
	for _, l := range *s.lines.Load() {
		accepts = append(accepts, l.fingerprint)
	}
	return accepts[0], accepts
}

// AdminPassword returns the password of the user admin.
func (s *Secret) AdminPassword() string { return (*s.lines.Load())[0].password }

// IsAdminPassword reports whether a password is the one of admin, under any accepted line.
func (s *Secret) IsAdminPassword(password string) bool {
	found := 0
	for _, l := range *s.lines.Load() {
		found |= subtle.ConstantTimeCompare([]byte(l.password), []byte(password))
	}
	return found == 1
}

// sealed is the first byte of a sealed packet. Plain packets of gossip begin with another one.
const sealed = 'R'

// Overhead is how many bytes longer a packet becomes when it is sealed.
const Overhead = 1 + 12 + 16

// ErrWrongSecret means that the peer uses a different secret, or none.
var ErrWrongSecret = errors.New("it uses another cluster secret, or none")

// Seal encrypts and authenticates a packet.
func (s *Secret) Seal(packet []byte) []byte {
	out := make([]byte, 1, len(packet)+Overhead)
	out[0] = sealed
	return (*s.lines.Load())[0].packets.Seal(out, nil, packet, out[:1])
}

// IsSealed reports whether a packet is sealed, with whatever secret.
func IsSealed(packet []byte) bool { return len(packet) > 0 && packet[0] == sealed }

// Unseal returns the contents of a packet, or ErrWrongSecret. It does not change the packet.
func (s *Secret) Unseal(packet []byte) ([]byte, error) {
	if IsSealed(packet) {
		for _, l := range *s.lines.Load() {
			if out, err := l.packets.Open(nil, nil, packet[1:], packet[:1]); err == nil {
				return out, nil
			}
		}
	}
	return nil, ErrWrongSecret
}
