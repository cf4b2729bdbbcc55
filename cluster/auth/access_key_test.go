package auth

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Applications keep their access keys in configuration files, so the derivation must never change.
func TestAccessKeyIsStable(t *testing.T) {
	password := passwordPrefix + strings.Repeat("0123456789abcdef", 4)
	const want = "shop_eaade33a03500f6eb8df842dc5fcfe718de9397ed423861169f9b42b41d1aeae"
	if got := must[string](t)(AccessKey("shop", password)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAccessKeyNeedsGeneratedPassword(t *testing.T) {
	_, password := User{}.WithRandomPassword(time.Time{})
	for _, credentials := range [][2]string{
		{AdminName, password},
		{"", password},
		{password, "shop"},
		{"shop", "chosen"},
		{"shop", password + "00"},
		{"shop", passwordPrefix + strings.Repeat("A", 2*passwordBytes)},
	} {
		_, err := AccessKey(credentials[0], credentials[1])
		require.Error(t, err, "%q", credentials)
		assert.NotContains(t, err.Error(), password, "%q", credentials)
	}
}

// An access key is valid exactly as long as its password.
func TestAccessKeyFollowsPassword(t *testing.T) {
	const name = "web_shop" // the name may contain the separator
	graceEnd := time.Date(2040, 1, 1, 0, 0, 0, 0, time.UTC)
	list := must[*List](t)(Decode(nil))
	wantValid := func(password string, wantExpires time.Time) {
		t.Helper()
		user, got, expires := list.ResolveAccessKey(must[string](t)(AccessKey(name, password)))
		require.NotNil(t, user, name)
		assert.Equal(t, name, user.Name)
		assert.Equal(t, password, got)
		assert.WithinDuration(t, wantExpires, expires, 0)
	}
	wantInvalid := func(accessKey string) {
		t.Helper()
		user, password, _ := list.ResolveAccessKey(accessKey)
		assert.Nil(t, user, "access key %q", accessKey)
		assert.Empty(t, password, "access key %q", accessKey)
	}

	user, first := User{Name: name}.WithRandomPassword(time.Time{})
	other, _ := User{Name: "other"}.WithRandomPassword(time.Time{})
	list = must[*List](t)(must[*List](t)(list.With(other)).With(user))
	wantValid(first, time.Time{})

	firstKey := must[string](t)(AccessKey(name, first))
	digits := strings.TrimPrefix(firstKey, name+"_")
	for _, accessKey := range []string{
		"", name, digits, "_" + digits, "other_" + digits, "nobody_" + digits, firstKey + "00",
		firstKey[:len(firstKey)-2], first, name + "_" + strings.TrimPrefix(first, passwordPrefix),
		name + "_" + user.PasswordHash(),
	} {
		wantInvalid(accessKey)
	}
	for _, password := range []string{firstKey, passwordPrefix + digits} {
		if user, _ := list.Authenticate("", password); user != nil {
			t.Errorf("the access key works as the password %q, want it rejected", password)
		}
	}

	user, second := user.WithRandomPassword(graceEnd)
	list = must[*List](t)(list.With(user))
	wantValid(first, graceEnd)
	wantValid(second, time.Time{})

	user, third := user.WithRandomPassword(time.Time{})
	list = must[*List](t)(list.With(user.WithGrants(nil, graceEnd)))
	wantInvalid(firstKey)
	wantInvalid(must[string](t)(AccessKey(name, second)))
	wantValid(third, graceEnd)

	list = list.Without(name)
	wantInvalid(must[string](t)(AccessKey(name, third)))
}
