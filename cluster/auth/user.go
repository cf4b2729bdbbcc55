package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// AdminName is the name of the built-in user whose password is derived from the cluster secret. A List
// may have an admin of this name, whose password is then valid in addition.
const AdminName = "admin"

const (
	// A password is passwordPrefix, followed by passwordBytes random bytes in hexadecimal.
	passwordPrefix = "rondo_"
	passwordBytes  = 32

	maxUserName    = 64      // bytes
	maxGrants      = 100     // of one user
	maxEncodedUser = 2 << 10 // bytes
)

type hash = [sha256.Size]byte

// User is an identity with grants and a password. It is immutable: the With methods return a modified
// copy. Its times are in whole seconds.
type User struct {
	Name   string
	Grants []Grant // sorted, without duplicates

	// Expires is when the user's passwords stop being valid; zero means never.
	Expires time.Time
	// OldPasswordExpires is the end of the grace period for the previous password; zero if there is none.
	OldPasswordExpires time.Time

	passwordHash    hash
	oldPasswordHash hash // zero unless OldPasswordExpires is set
}

// Anonymous returns the user for requests without credentials. It has no name, and may perform the
// given action on all keys; 0 means nothing.
func Anonymous(permitted Action) *User {
	if permitted == 0 {
		return &User{}
	}
	return &User{Grants: []Grant{{Action: permitted}}}
}

// IsAllowed reports whether the user may perform an action. bucket and key matter only for Read and
// Write. To check access to all keys with a prefix, pass the prefix as the key.
func (u *User) IsAllowed(action Action, bucket, key string) bool {
	for _, grant := range u.Grants {
		if grant.allows(action, bucket, key) {
			return true
		}
	}
	return false
}

// AllowedPrefixes returns a new slice with the key prefixes in a bucket on which the user may
// perform an action. The prefix "" stands for the whole bucket.
func (u *User) AllowedPrefixes(action Action, bucket string) []string {
	var prefixes []string
	for _, grant := range u.Grants {
		if grant.allows(action, bucket, grant.Prefix) {
			prefixes = append(prefixes, grant.Prefix)
		}
	}
	return prefixes
}

// WithGrants returns a copy with new grants and a new expiry; zero means never. It keeps the passwords,
// including a previous one in its grace period.
func (u User) WithGrants(grants []Grant, expires time.Time) User {
	u.Grants = slices.Clone(grants)
	slices.SortFunc(u.Grants, compareGrants)
	u.Grants = slices.Compact(u.Grants)
	u.Expires = truncateToSeconds(expires)
	return u
}

// WithRandomPassword returns a copy with a new random password, and that password, which is stored
// nowhere. The current password remains valid until graceEnd, or not at all if that is zero.
func (u User) WithRandomPassword(graceEnd time.Time) (User, string) {
	var random [passwordBytes]byte
	rand.Read(random[:]) // never fails
	password := formatPassword(random)

	u.OldPasswordExpires = truncateToSeconds(graceEnd)
	u.oldPasswordHash = hash{}
	if !u.OldPasswordExpires.IsZero() {
		u.oldPasswordHash = u.passwordHash
	}
	u.passwordHash = hashPassword(password)
	return u, password
}

// WithPassword returns a copy whose only password is the given one. It refuses a weak password, with an
// error that does not contain it.
func (u User) WithPassword(password string) (User, error) {
	if err := checkStrength(password); err != nil {
		return u, fmt.Errorf(`%w: generate one with "openssl rand -hex 32"`, err)
	}
	sum := hashPassword(password)
	return u.WithPasswordHash(hex.EncodeToString(sum[:]))
}

// PasswordHash returns the SHA-256 of the current password in hexadecimal. It cannot be used to log in
// without the access key.
func (u *User) PasswordHash() string { return hex.EncodeToString(u.passwordHash[:]) }

// WithPasswordHash returns a copy whose only password is the one with the given PasswordHash.
func (u User) WithPasswordHash(hexHash string) (User, error) {
	decoded, err := hex.DecodeString(hexHash)
	if err != nil || len(decoded) != sha256.Size {
		return u, errors.New("password_hash must be 64 hexadecimal digits, as in GET /v1/users?hashes=true")
	}
	u.passwordHash = hash(decoded)
	u.oldPasswordHash = hash{}
	u.OldPasswordExpires = time.Time{}
	return u, nil
}

// LooksLikeCredentials reports whether name and password are well-formed, so that they could belong to
// a former user. If so, name is safe to log: a password in its place would be too long for a name.
func LooksLikeCredentials(name, password string) bool {
	_, isPassword := parsePassword(password)
	return isPassword && isUserName(name)
}

func formatPassword(random [passwordBytes]byte) string {
	return passwordPrefix + hex.EncodeToString(random[:])
}

// parsePassword is the inverse of formatPassword.
func parsePassword(password string) (random [passwordBytes]byte, ok bool) {
	digits, hasPrefix := strings.CutPrefix(password, passwordPrefix)
	random, ok = parsePasswordDigits(digits)
	return random, ok && hasPrefix
}

// parsePasswordDigits decodes exactly passwordBytes bytes from hexadecimal digits in lower case.
func parsePasswordDigits(digits string) (decoded [passwordBytes]byte, ok bool) {
	if len(digits) != hex.EncodedLen(passwordBytes) || digits != strings.ToLower(digits) {
		return decoded, false
	}
	_, err := hex.Decode(decoded[:], []byte(digits))
	return decoded, err == nil
}

// CheckNewUserName returns an error for the names that stored users may have, but new ones may not.
func CheckNewUserName(name string) error {
	if name == "." || name == ".." {
		return fmt.Errorf("user %q: use another name, because clients and proxies remove . and .. from paths", name)
	}
	return nil
}

// validate checks the invariants of a stored user.
func (u *User) validate() error {
	switch {
	case !isUserName(u.Name):
		return fmt.Errorf("user %.80q: a name must have 1 to %d bytes, and contain only A-Z a-z 0-9 . _ - @", u.Name, maxUserName)
	case u.Name == AdminName && !u.IsAllowed(Admin, "", ""):
		return errors.New("the user admin is built in, and must have the grant admin: use another name")
	case len(u.Grants) > maxGrants:
		return fmt.Errorf("user %s has %d grants, but the limit is %d", u.Name, len(u.Grants), maxGrants)
	case u.passwordHash == hash{}:
		return fmt.Errorf("user %s has no password", u.Name)
	}
	for _, grant := range u.Grants {
		if err := grant.validate(); err != nil {
			return fmt.Errorf("user %s: %w", u.Name, err)
		}
	}
	return nil
}

func hashPassword(password string) hash { return sha256.Sum256([]byte(password)) }

func isUserName(name string) bool { return len(name) <= maxUserName && hasOnlyNameChars(name, "._-@") }

// truncateToSeconds truncates a time to the precision of the encoding, in UTC. It preserves the
// zero time.
func truncateToSeconds(t time.Time) time.Time {
	if t.IsZero() {
		return t
	}
	return time.Unix(t.Unix(), 0).UTC()
}
