package httpapi

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
)

// testUsers creates, changes and removes a user.
func testUsers(c *client) {
	path := "/v1/users/" + fresh("user-")
	ask := func(status int, method, target, body string) (u api.User) {
		c.t.Helper()
		a := c.want(status, Request{
			Method: method, Target: target, Body: []byte(body),
		})
		if status == 200 {
			require.NoError(c.t, json.Unmarshal(a.Body, &u))
		}
		if want, _ := auth.AccessKey(u.Name, u.Password); u.AccessKey != want { // none without a password
			c.t.Errorf("%s %s: got the access key %q, want %q", method, target, u.AccessKey, want)
		}
		return u
	}
	assert.Equal(c.t, []string{"admin"}, ask(200, "GET", "/v1/whoami", "").Grants)
	ask(404, "GET", path, "")
	ask(404, "PUT", path, `{"grants":[]}`)
	ask(404, "PUT", path+"/password", `{}`)
	ask(404, "DELETE", path, "")
	for _, body := range []string{
		"", "{}", `{"grants":null}`, `{"grants":["own a"]}`, `{"grants":"read a"}`,
		`{"grants":[],"expires":"2020-01-01T00:00:00Z"}`, `{"grants":[],"expires":"soon"}`,
		`{"grants":[],"password":"mine"}`, `{"grants":[],"password_hash":""}`,
		`{"grants":[],"password_hash":"abcd"}`,
	} {
		ask(400, "POST", path, body)
	}
	ask(400, "POST", "/v1/users/admin", `{"grants":[]}`)
	builtIn := c.want(404, Request{Method: "PUT", Target: "/v1/users/admin/password", Body: []byte(`{}`)})
	assert.Contains(c.t, string(builtIn.Body), "rondo user add NAME --admin", "the error offers no alternative")
	ask(400, "POST", "/v1/users/a:b", `{"grants":[]}`)
	u := ask(200, "POST", path, `{"grants":["write b/x/","read a","read a"]}`)
	assert.Equal(c.t, []string{"read a", "write b/x/"}, u.Grants)
	assert.Nil(c.t, u.Expires)
	assert.Regexp(c.t, "^rondo_", u.Password)
	ask(409, "POST", path, `{"grants":["admin"]}`)
	u = ask(200, "PUT", path, `{"grants":["observe"],"expires":"2100-01-01T00:00:00Z"}`)
	assert.Len(c.t, u.Grants, 1)
	assert.NotNil(c.t, u.Expires)
	assert.Empty(c.t, u.Password)
	ask(400, "PUT", path+"/password", `{"keep":"long"}`)
	u = ask(200, "PUT", path+"/password", `{"keep":"1h"}`)
	require.NotNil(c.t, u.OldPasswordUntil)
	assert.LessOrEqual(c.t, time.Until(*u.OldPasswordUntil), time.Hour)
	assert.Regexp(c.t, "^rondo_", u.Password)
	u = ask(200, "GET", path, "")
	assert.NotNil(c.t, u.OldPasswordUntil)
	assert.Empty(c.t, u.Password)
	assert.Contains(c.t, string(c.want(200, get("/v1/users")).Body), u.Name)
	assert.NotContains(c.t, string(c.want(200, get("/v1/users")).Body), "password_hash", "hashes that nobody has asked for")
	hash := fmt.Sprintf("%x", sha256.Sum256([]byte(path)))
	withHash := `{"grants":[],"password_hash":"` + hash + `"}`
	u = ask(200, "PUT", path, withHash)
	assert.Nil(c.t, u.OldPasswordUntil)
	assert.Empty(c.t, u.Password)
	assert.Contains(c.t, string(c.want(200, get("/v1/users?hashes=true")).Body), hash, "users with hashes")
	ask(400, "POST", path+"-twin", withHash)
	ask(200, "DELETE", path, "")
	ask(404, "GET", path, "")
}
