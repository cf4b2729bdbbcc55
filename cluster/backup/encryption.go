package backup

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/rondodb/rondo/internal/textfile"
)

// minSecretSize is the length of the shortest secret that Recipients.WithSecret accepts, in bytes.
const minSecretSize = 32

// Recipients are the public keys that a backup is encrypted to. The zero value encrypts nothing.
//
// The next backup has no private key, but must compare its data with this one. Everything that it needs
// for that is protected by a secret instead; see WithSecret.
type Recipients struct {
	keys []age.Recipient
	text string // the keys, sorted, one per line

	// salt is mixed into the hashes of keys and values that appear in the unencrypted manifest, so that
	// they cannot confirm a guess.
	salt []byte

	sidecars cipher.AEAD // encrypts the indexes and digests
}

// ParseRecipients reads public keys as age-keygen prints them. The result has a random secret.
func ParseRecipients(publicKeys []string) (Recipients, error) {
	if len(publicKeys) == 0 {
		return Recipients{}, nil
	}
	publicKeys = slices.Compact(slices.Sorted(slices.Values(publicKeys)))
	text := strings.Join(publicKeys, "\n")
	//lint:ignore SA1019 X25519 keys must keep working, because existing backups use them.
	keys, err := age.ParseRecipients(strings.NewReader(text))
	if err != nil || len(keys) != len(publicKeys) {
		// The library's error may quote the input, which may be a private key.
		return Recipients{}, errors.New(`not an age public key: use the "age1…" that "age-keygen -y FILE" prints`)
	}
	r := Recipients{keys: keys, text: text}
	// Some kinds of keys cannot be combined.
	if _, err := r.encrypt(nil); err != nil {
		return Recipients{}, err
	}

	secret := make([]byte, minSecretSize)
	rand.Read(secret) // never fails
	return r.WithSecret(secret)
}

// WithSecret returns the same public keys with another secret, of at least 32 random bytes. A backup
// reuses only the files of one that has the same keys and the same secret. A restore needs no secret.
// r must not be the zero value.
func (r Recipients) WithSecret(secret []byte) (Recipients, error) {
	if len(secret) < minSecretSize {
		return Recipients{}, fmt.Errorf("the backup secret has %d bytes, want at least %d", len(secret), minSecretSize)
	}
	const keySize = 32
	derived, err := hkdf.Key(sha256.New, secret, nil, r.text, 2*keySize)
	if err != nil {
		return Recipients{}, fmt.Errorf("derive keys: %w", err)
	}
	r.salt = derived[:keySize]
	block, err := aes.NewCipher(derived[keySize:])
	if err != nil {
		return Recipients{}, fmt.Errorf("create cipher: %w", err)
	}
	r.sidecars, err = cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return Recipients{}, fmt.Errorf("create cipher: %w", err)
	}
	return r, nil
}

// Encrypts reports whether there is at least one public key.
func (r Recipients) Encrypts() bool { return len(r.keys) > 0 }

// saltedHash returns the salted SHA-256 of text. Without keys, that is its plain SHA-256.
func (r Recipients) saltedHash(text []byte) []byte {
	h := sha256.New()
	h.Write(r.salt)
	h.Write(text)
	return h.Sum(nil)
}

// seal encrypts a sidecar if there are recipients.
func (r Recipients) seal(plain []byte) []byte {
	if !r.Encrypts() {
		return plain
	}
	return r.sidecars.Seal(nil, nil, plain, nil)
}

// unseal is the inverse of seal. It fails for other public keys or another secret, so a backup never
// inherits their files.
func (r Recipients) unseal(sealed []byte) ([]byte, error) {
	if !r.Encrypts() {
		return sealed, nil
	}
	return r.sidecars.Open(nil, nil, sealed, nil)
}

func (r Recipients) encrypt(plain []byte) ([]byte, error) {
	var encrypted bytes.Buffer
	encrypted.Grow(len(plain) + len(plain)/100) // with room for the header and the tags of a large file
	w, err := age.Encrypt(&encrypted, r.keys...)
	if err != nil {
		return nil, fmt.Errorf("encrypt: %w", err)
	}
	_, err = w.Write(plain)
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, fmt.Errorf("encrypt: %w", err)
	}
	return encrypted.Bytes(), nil
}

// Identities are private keys that decrypt backups.
type Identities []age.Identity

// ReadIdentities reads a file that age-keygen has written. The path "" gives no identities.
func ReadIdentities(path string) (Identities, error) {
	if path == "" {
		return nil, nil
	}
	if strings.HasPrefix(path, "AGE-SECRET-KEY-") { // the error of ReadFile would show it
		return nil, errors.New("--identity takes the name of a file, not the private key itself")
	}
	text, err := textfile.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}
	identities, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		// The library's error may quote a part of a private key.
		return nil, fmt.Errorf("%s is not an age identity file: use the file that age-keygen wrote", path)
	}
	return identities, nil
}

// ErrWrongIdentity is returned by a Reader if none of its identities can decrypt a file.
var ErrWrongIdentity = errors.New("the backup was encrypted to another key: use the identity file that belongs to its public key")

// decrypt decrypts a file whose checksum has been verified, so a failure does not indicate damage.
func (ids Identities) decrypt(f File, encrypted []byte) ([]byte, error) {
	r, err := age.Decrypt(bytes.NewReader(encrypted), ids...)
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		return nil, ErrWrongIdentity
	}
	if err != nil {
		return nil, fmt.Errorf("decrypt %s: %w", f.path(), err)
	}
	var plain bytes.Buffer
	plain.Grow(len(encrypted) + bytes.MinRead)
	if _, err := plain.ReadFrom(r); err != nil {
		return nil, fmt.Errorf("decrypt %s: %w", f.path(), err)
	}
	return plain.Bytes(), nil
}
