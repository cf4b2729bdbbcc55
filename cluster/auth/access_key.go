package auth

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"strings"
	"time"
)

// Clients of DynamoDB's API never send their password: they sign each request with it. A node needs
// the password itself to check such a signature, but stores only its hash. So the access key, which
// clients do send, carries the password in a form that only a holder of the hash can read:
//
//	access key = NAME "_" hex(random bytes of the password XOR SHA-256(maskLabel + hash))
//
// Neither an access key nor a hash reveals the password. Both together do.

// maskLabel separates the mask from any other use of a password's hash.
const maskLabel = "rondo access key "

// AccessKey returns the access key that goes with a user's password. It checks only the form of its
// arguments, and its errors contain neither of them.
func AccessKey(name, password string) (string, error) {
	if name == AdminName {
		return "", errors.New(`the built-in user admin has no access key: create a user with POST /v1/users/NAME {"grants":["admin"]} (rondo user add NAME --admin)`)
	}
	if !isUserName(name) {
		return "", errors.New("this is not a user name: it must have 1 to 64 bytes, and contain only A-Z a-z 0-9 . _ - @")
	}
	random, ok := parsePassword(password)
	if !ok {
		return "", errors.New("this is not a password that Rondo has generated: it must be rondo_ and 64 hexadecimal digits")
	}
	masked := applyMask(random, hashPassword(password))
	return name + "_" + hex.EncodeToString(masked[:]), nil
}

// ResolveAccessKey returns the user to whom an access key belongs, or nil, and the password with which
// requests must be signed. The caller must check expires, as for Authenticate.
//
// An access key is not a credential: it travels in the clear with every request. A client is that user
// only once it has shown a signature made with the password.
func (l *List) ResolveAccessKey(accessKey string) (user *User, password string, expires time.Time) {
	separator := strings.LastIndexByte(accessKey, '_')
	if separator < 0 {
		return nil, "", time.Time{}
	}
	masked, ok := parsePasswordDigits(accessKey[separator+1:])
	if !ok {
		return nil, "", time.Time{}
	}

	// An unknown name has hashes of zero, which match nothing. It costs the same work as a known one.
	named, _ := l.User(accessKey[:separator])
	for _, stored := range []hash{named.passwordHash, named.oldPasswordHash} {
		candidate := formatPassword(applyMask(masked, stored))
		computed := hashPassword(candidate)
		if subtle.ConstantTimeCompare(computed[:], stored[:]) == 1 {
			user, expires = l.Authenticate(named.Name, candidate)
			return user, candidate, expires
		}
	}
	return nil, "", time.Time{}
}

// applyMask masks the random bytes of a password with its hash, or unmasks them again.
func applyMask(data [passwordBytes]byte, passwordHash hash) [passwordBytes]byte {
	mask := sha256.Sum256(append([]byte(maskLabel), passwordHash[:]...))
	subtle.XORBytes(data[:], data[:], mask[:])
	return data
}
