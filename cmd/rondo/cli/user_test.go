package cli

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// Each command sends the request that its flags describe, and standard output has only the
// password.
func TestUserCommands(t *testing.T) {
	f := newFake(t)
	var asked []string
	f.answer = func(r *http.Request, body string) (int, string) {
		asked = append(asked, strings.TrimSpace(r.Method+" "+r.URL.Path+" "+body))
		switch {
		case r.URL.Path == "/v1/users":
			return 200, `{"users":[{"name":"alice","grants":["read a","observe"]}]}`
		case r.Method == "POST" || strings.HasSuffix(r.URL.Path, "/password"):
			return 200, `{"name":"alice","grants":[],"password":"rondo_1","unreachable":["n3"]}`
		}
		return 200, `{"name":"alice","grants":["read a"],"expires":"2040-01-01T00:00:00Z"}`
	}
	for _, c := range []struct {
		args, asks, stdout, stderr string
		code                       int
	}{
		{"user", "GET /v1/users", "read a, observe", "", 0},
		{"user list -o json", "GET /v1/users", `"observe"`, "", 0},
		{
			"user add alice --write carts --read a/b/ --read c --manage d --observe",
			`POST /v1/users/alice {"grants":["read a/b/","read c","write carts","manage d","observe"]}`,
			"rondo_1\n", "n3 did not respond", 0,
		},
		{"user add alice", "", "", "--write", shell.ExitUsage},
		{"user add alice --admin --expires soon", "", "", "30d", shell.ExitUsage},
		{
			"user set alice --expires never", `PUT /v1/users/alice {"grants":["read a"]}`,
			"2040", "", 0,
		},
		{
			"user set alice --admin",
			`PUT /v1/users/alice {"grants":["admin"],"expires":"2040-01-01T00:00:00Z"}`, "", "", 0,
		},
		{
			"user password alice --keep 24h", `PUT /v1/users/alice/password {"keep":"24h0m0s"}`,
			"rondo_1\n", "cannot be shown again", 0,
		},
		{"user remove alice", "DELETE /v1/users/alice", "alice was removed\n", "", 0},
	} {
		asked = nil
		stdout, stderr, code := rondo(t, f, "", strings.Fields(c.args)...)
		last := ""
		if len(asked) > 0 {
			last = asked[len(asked)-1]
		}
		assert.Equal(t, c.code, code, "%s: %s", c.args, stderr)
		assert.Equal(t, c.asks, last, c.args)
		assert.Contains(t, stdout, c.stdout, c.args)
		assert.Contains(t, stderr, c.stderr, c.args)
		if strings.HasPrefix(c.stdout, "rondo_") {
			assert.Equal(t, c.stdout, stdout, "%s must print only the password", c.args)
		}
	}
}

func TestUserSetNamesReplacedGrants(t *testing.T) {
	f := newFake(t)
	f.answer = func(r *http.Request, _ string) (int, string) {
		if r.Method == http.MethodGet {
			return 200, `{"name":"alice","grants":["read a","write b"]}`
		}
		return 200, `{"name":"alice","grants":["read a","write c"]}`
	}
	_, stderr, code := rondo(t, f, "", "user", "set", "alice", "--read", "a", "--write", "c")
	require.Zero(t, code, stderr)
	assert.Contains(t, stderr, `the new grants replace "write b"`)
	assert.NotContains(t, stderr, "read a")
}

// --save writes a file that only its owner can read. If the request fails, the file is unchanged.
func TestSavePassword(t *testing.T) {
	f := newFake(t)
	status := 200
	f.answer = func(*http.Request, string) (int, string) {
		return status, `{"name":"alice","grants":[],"password":"rondo_1","outcome":"unknown",` +
			`"code":"ring_unavailable"}`
	}
	file := filepath.Join(t.TempDir(), "password")
	for _, answer := range []int{200, 503} {
		status = answer
		stdout, stderr, code := rondo(t, f, "", "user", "add", "alice", "--admin", "--save", file)
		assert.Empty(t, stdout, "status %d", answer)
		assert.NotContains(t, stderr, "rondo_1", "status %d", answer)
		if answer == 200 {
			assert.Equal(t, shell.ExitOK, code, stderr)
			assert.NotContains(t, stderr, "next:  rondo user shows")
		} else {
			assert.NotEqual(t, shell.ExitOK, code, stderr)
			assert.Contains(t, stderr, "next:  rondo user shows")
		}
		b, err := os.ReadFile(file)
		require.NoError(t, err, "status %d", answer)
		assert.Equal(t, "rondo_1\n", string(b), "status %d", answer)
		info, err := os.Stat(file)
		require.NoError(t, err, "status %d", answer)
		assert.Equal(t, os.FileMode(0o600), info.Mode().Perm(), "status %d", answer)
	}
	left, err := os.ReadDir(filepath.Dir(file))
	require.NoError(t, err, "left behind")
	assert.Len(t, left, 1, "left behind")
}

func TestAccessKeyOfSavedPassword(t *testing.T) {
	_, password := auth.User{}.WithRandomPassword(time.Time{})
	want, err := auth.AccessKey("shop", password)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "password")
	require.NoError(t, os.WriteFile(file, []byte(password+"\n"), 0o600))

	f := newFake(t)
	stdout, stderr, code := rondo(t, f, "", "user", "access-key", "shop", "--password-file", file)
	assert.Equal(t, want+"\n", stdout, "exit %d", code)
	assert.Empty(t, stderr, "exit %d", code)
	assert.Equal(t, shell.ExitOK, code, "exit %d", code)
	stdout, stderr, code = rondo(t, f, "", "user", "access-key", "shop")
	assert.Empty(t, stdout, "without a password")
	assert.Contains(t, stderr, "--password-file", "without a password")
	assert.Equal(t, shell.ExitUsage, code, "without a password")
}
