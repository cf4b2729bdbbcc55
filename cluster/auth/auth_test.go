package auth

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/api"
)

// Grants permit exactly what their text says.
func TestGrantsAllowWhatTheySay(t *testing.T) {
	buckets := []string{"a", "ab", "b"}
	keys := []string{"", "x", "x/", "x/1", "x/12", "y", "\xff"}
	rapid.Check(t, func(t *rapid.T) {
		var texts []string
		u := User{}
		for range rapid.IntRange(0, 4).Draw(t, "grants") {
			text := rapid.SampledFrom([]string{
				"read", "write", "read", "write", "read", "write", "observe", "admin",
			}).Draw(t, "action")
			if text == "read" || text == "write" {
				text += " " + rapid.SampledFrom([]string{"*", "a", "ab"}).Draw(t, "bucket")
				if !strings.HasSuffix(text, "*") {
					text += rapid.SampledFrom([]string{"", "/x", "/x/", "/x/1"}).Draw(t, "prefix")
				}
			}
			g, err := ParseGrant(text)
			require.NoError(t, err, text)
			require.Equal(t, text, g.String())
			texts = append(texts, text)
			u.Grants = append(u.Grants, g)
		}
		u = u.WithGrants(u.Grants, time.Time{})
		is := func(text string) bool { return slices.Contains(texts, text) }
		for _, bucket := range buckets {
			for _, key := range keys {
				read, write := is("admin"), is("admin")
				for n := range len(key) + 1 {
					on := " " + bucket + "/" + key[:n]
					if n == 0 {
						on = " " + bucket
					}
					write = write || is("write *") || is("write"+on)
					read = read || write || is("read *") || is("read"+on)
				}
				if got := [2]bool{u.IsAllowed(Read, bucket, key), u.IsAllowed(Write, bucket, key)}; got != [2]bool{read, write} {
					t.Fatalf("%q: may read and write %s/%s: got %v, want %v", texts, bucket, key, got, [2]bool{read, write})
				}
				for _, action := range []Action{Read, Write} {
					within := slices.ContainsFunc(u.AllowedPrefixes(action, bucket), func(p string) bool {
						return strings.HasPrefix(key, p)
					})
					if within != u.IsAllowed(action, bucket, key) {
						t.Fatalf("%q: IsAllowed(%v, %s/%s): got %v, want %v from the prefixes %q",
							texts, action, bucket, key, !within, within, u.AllowedPrefixes(action, bucket))
					}
				}
			}
		}
		mayObserve := is("observe") || is("admin")
		require.Equal(t, mayObserve, u.IsAllowed(Observe, "", ""), "observe with %q", texts)
		require.Equal(t, is("admin"), u.IsAllowed(Admin, "", ""), "admin with %q", texts)
	})
}

func TestInvalidGrants(t *testing.T) {
	for _, text := range []string{
		"", " ", "read", "read ", "write /x", "read */x", "observe a", "admin *", "own a", "Read a",
		"read a b", "read a\x00", "read a/\xff", "read " + strings.Repeat("a", api.MaxBucketName+1),
		"read a/" + strings.Repeat("x", maxPrefix+1),
		"read a/*", "write a/x*", "read a/*/x", "read a*", "read a,b", "read .", "read ..",
	} {
		if g, err := ParseGrant(text); err == nil {
			t.Errorf("%q is read as %q", text, g)
		}
	}
}

func must[T any](t testing.TB) func(v T, err error) T {
	return func(v T, err error) T {
		t.Helper()
		require.NoError(t, err)
		return v
	}
}

// A password is valid only for its user, and only until it expires or is replaced.
func TestLogin(t *testing.T) {
	at := time.Date(2026, 12, 24, 3, 0, 0, 0, time.UTC)
	alice, first := User{Name: "alice"}.WithRandomPassword(time.Time{})
	bob, other := User{Name: "bob"}.WithRandomPassword(time.Time{})
	l := must[*List](t)(Decode(nil))
	check := func(l *List, name, password string, want time.Time, known bool) {
		t.Helper()
		l = must[*List](t)(Decode(l.Encode()))
		u, until := l.Authenticate(name, password)
		assert.Equal(t, known, u != nil, "whether %s is authenticated", name)
		assert.WithinDuration(t, want, until, 0, name)
	}
	l = must[*List](t)(must[*List](t)(l.With(bob)).With(alice))
	check(l, "alice", first, time.Time{}, true)
	check(l, "", first, time.Time{}, true)
	check(l, "bob", first, time.Time{}, false)
	check(l, "alice", other, time.Time{}, false)
	check(l, "alice", "", time.Time{}, false)
	check(l, "alice", first[:len(first)-1], time.Time{}, false)

	next, second := alice.WithRandomPassword(at.Add(time.Hour))
	l = must[*List](t)(l.With(next))
	check(l, "alice", first, at.Add(time.Hour), true)
	check(l, "alice", second, time.Time{}, true)
	l = must[*List](t)(l.With(next.WithGrants(nil, at)))
	check(l, "alice", first, at, true)
	check(l, "alice", second, at, true)
	last, third := next.WithRandomPassword(time.Time{})
	l = must[*List](t)(l.With(last))
	check(l, "alice", first, time.Time{}, false)
	check(l, "alice", second, time.Time{}, false)
	check(l, "alice", third, time.Time{}, true)
	l = l.Without("alice")
	check(l, "alice", third, time.Time{}, false)
	check(l, "bob", other, time.Time{}, true)
	l = l.Without("bob")
	if l.Encode() != nil {
		t.Errorf("a list without users has %d bytes, want nil", len(l.Encode()))
	}
}

func TestLimits(t *testing.T) {
	user, _ := User{Name: "u"}.WithRandomPassword(time.Time{})
	users := make([]User, MaxUsers)
	for i := range users {
		users[i] = user
		users[i].Name = fmt.Sprintf("u%05d", i)
		users[i].passwordHash[0], users[i].passwordHash[1] = byte(i), byte(i>>8)
	}
	full := must[*List](t)(Decode(newList(users).Encode()))
	if _, err := full.With(user); err == nil {
		t.Error("there was room for one more user")
	}
	_, err := full.With(users[7].WithGrants([]Grant{{Action: Admin}}, time.Time{}))
	assert.NoError(t, err, "a known user")
	empty := newList(nil)
	many := make([]Grant, maxGrants+1)
	for i := range many {
		many[i] = Grant{Action: Read, Bucket: fmt.Sprint("b", i)}
	}
	long := []Grant{
		{Read, "a", strings.Repeat("x", maxPrefix)}, {Read, "b", strings.Repeat("x", maxPrefix)},
	}
	for name, u := range map[string]User{
		"no name":       user.named(""),
		"long name":     user.named(strings.Repeat("a", maxUserName+1)),
		"colon":         user.named("a:b"),
		"built in":      user.named(AdminName),
		"no password":   {Name: "a"},
		"many grants":   user.WithGrants(many, time.Time{}),
		"long grants":   user.WithGrants(long, time.Time{}),
		"unknown grant": user.WithGrants([]Grant{{Action: 9}}, time.Time{}),
	} {
		if _, err := empty.With(u); err == nil {
			t.Errorf("%s: the user was taken", name)
		}
	}
}

// A password alone identifies its user, so no way of building a list may let two users share one.
func TestPasswordsAreUnique(t *testing.T) {
	user, _ := User{}.WithRandomPassword(time.Time{})
	rotated, _ := user.WithRandomPassword(time.Unix(1, 0))
	rotatedAgain, _ := user.WithRandomPassword(time.Unix(1, 0))
	for name, users := range map[string][]User{
		"both current":         {user.named("a"), user.named("b")},
		"current and previous": {user.named("a"), rotated.named("b")},
		"previous and current": {rotated.named("a"), user.named("b")},
		"both previous":        {rotated.named("a"), rotatedAgain.named("b")},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := newList(users[:1]).With(users[1])
			assert.ErrorContains(t, err, "user b would have the same password as user a")
			_, err = Decode(newList(users).Encode())
			assert.ErrorIs(t, err, ErrEncoding)
		})
	}
}

func (u User) named(name string) User {
	u.Name = name
	return u
}

// Decode never panics, and any list that it accepts encodes to the same bytes.
func FuzzDecode(f *testing.F) {
	l := newList(nil)
	for i, text := range []string{"read a/x", "write *", "observe", "admin"} {
		u, _ := User{Name: fmt.Sprint("u", i)}.WithRandomPassword(time.Time{})
		u, _ = u.WithGrants([]Grant{must[Grant](f)(ParseGrant(text))}, time.Unix(int64(i), 0)).WithRandomPassword(time.Unix(int64(i)*1e9+1, 0))
		l = must[*List](f)(l.With(u))
		f.Add(l.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := Decode(b)
		if err != nil {
			if !errors.Is(err, ErrEncoding) {
				t.Fatalf("decoding: got %v, want ErrEncoding", err)
			}
			return
		}
		if got := l.Encode(); !bytes.Equal(got, b) {
			t.Fatalf("encoding: got %x, want %x", got, b)
		}
		for _, u := range l.Users() {
			if _, err := l.With(u); err != nil && len(b) < maxEncodedUser {
				t.Fatalf("adding a decoded user: got %v, want no error", err)
			}
		}
	})
}

func TestGrantsCanNameEveryTable(t *testing.T) {
	for _, name := range []string{"_migrations", ".hidden", "...", strings.Repeat("t", 255)} {
		_, err := ParseGrant("write " + name + "/prefix")
		assert.NoError(t, err)
	}
}
