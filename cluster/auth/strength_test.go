package auth

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestWeakPasswordsAreRefused(t *testing.T) {
	for _, password := range []string{
		"",
		"Tr0ub4dor&3",
		"change-me-before-going-to-production",
		"Correct horse battery staple number 9",
		"abcdefghijklmnopqrstuvwxyz0123456789",
		strings.Repeat("Password1", 8),
		"rondo_" + strings.Repeat("0", 64),
	} {
		_, err := User{}.WithPassword(password)
		assert.ErrorContains(t, err, "openssl rand", "%q", password)
	}
}

func TestGeneratedPasswordsAreAccepted(t *testing.T) {
	for i := range 20_000 {
		random := sha256.Sum256(fmt.Append(nil, i))
		for _, password := range []string{hex.EncodeToString(random[:16]), base64.StdEncoding.EncodeToString(random[:24]), formatPassword(random)} {
			require.NoError(t, checkStrength(password), password)
		}
	}
}
