package auth

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
)

const (
	// The length of a password that an operator supplies, in bytes. 32 hexadecimal digits have 128 bits.
	minPassword = 32
	maxPassword = 256

	// minIrregular is how many of its characters must not follow a pattern. Random ones rarely do.
	minIrregular = 20
)

// checkStrength returns an error for a password that does not look like the output of a random
// generator. It catches placeholders and patterns, but cannot prove that a password is random.
func checkStrength(password string) error {
	if len(password) < minPassword || len(password) > maxPassword {
		return fmt.Errorf("the password must have %d to %d characters", minPassword, maxPassword)
	}
	if strings.ContainsFunc(password, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("the password must be one line of ASCII characters without spaces")
	}
	hasMixedCase := strings.ContainsFunc(password, unicode.IsLower) && strings.ContainsFunc(password, unicode.IsUpper)
	looksLikeWords := !hasMixedCase && !strings.ContainsFunc(password, unicode.IsDigit)
	if looksLikeWords || countIrregular(password) < minIrregular {
		return errors.New("the password is too easy to guess")
	}
	return nil
}

// countIrregular counts the characters that neither continue a run, as in "aaa" or "123", nor repeat
// three earlier ones.
func countIrregular(password string) int {
	count := min(2, len(password))
	for i := 2; i < len(password); i++ {
		continuesRun := password[i]-password[i-1] == password[i-1]-password[i-2]
		repeats := strings.Contains(password[:i], password[i-2:i+1])
		if !continuesRun && !repeats {
			count++
		}
	}
	return count
}
