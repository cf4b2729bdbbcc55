package admin

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

const usersPath = "/v1/users"

// WhoAmI returns the user of the client.
func WhoAmI(ctx context.Context, c *client.Client) (*api.User, error) {
	return get[api.User](ctx, c, "/v1/whoami")
}

// Users lists the users of the cluster.
func Users(ctx context.Context, c *client.Client) (*api.Users, error) {
	return get[api.Users](ctx, c, usersPath)
}

// UsersWithHashes lists the users of the cluster with their password hashes, for a backup.
func UsersWithHashes(ctx context.Context, c *client.Client) (*api.Users, error) {
	return do[api.Users](ctx, c, client.Request{Path: usersPath, Query: url.Values{"hashes": {"true"}}}, nil)
}

const sealedUsersPath = "/v1/cluster/backup/users"

// SealUsers returns the users for a backup, sealed with the cluster secret.
func SealUsers(ctx context.Context, c *client.Client) (*api.SealedUsers, error) {
	return get[api.SealedUsers](ctx, c, sealedUsersPath)
}

// UnsealUsers returns the users in a result of SealUsers, with their password hashes.
func UnsealUsers(ctx context.Context, c *client.Client, sealed api.SealedUsers) (*api.Users, error) {
	return do[api.Users](ctx, c, client.Request{Method: http.MethodPost, Path: sealedUsersPath}, sealed)
}

// User returns a user's grants and expiry time.
func User(ctx context.Context, c *client.Client, name string) (*api.User, error) {
	return get[api.User](ctx, c, usersPath+"/"+url.PathEscape(name))
}

// AddUser creates a user. The response is the only place where the generated password appears.
func AddUser(ctx context.Context, c *client.Client, name string, change api.UserChange) (*api.User, error) {
	return doUserRequest(ctx, c, http.MethodPost, url.PathEscape(name), change)
}

// SetUser replaces the grants and the expiry time of a user.
func SetUser(ctx context.Context, c *client.Client, name string, change api.UserChange) (*api.User, error) {
	return doUserRequest(ctx, c, http.MethodPut, url.PathEscape(name), change)
}

// RotatePassword generates a new password for a user, which appears only in this response. The old
// password remains valid for gracePeriod.
func RotatePassword(ctx context.Context, c *client.Client, name string, gracePeriod time.Duration) (*api.User, error) {
	body := map[string]string{"keep": gracePeriod.String()}
	return doUserRequest(ctx, c, http.MethodPut, url.PathEscape(name)+"/password", body)
}

// RemoveUser removes a user, and returns the user as it was before.
func RemoveUser(ctx context.Context, c *client.Client, name string) (*api.User, error) {
	return doUserRequest(ctx, c, http.MethodDelete, url.PathEscape(name), nil)
}

// doUserRequest sends a request to an escaped path below /v1/users.
func doUserRequest(ctx context.Context, c *client.Client, method, subpath string, body any) (*api.User, error) {
	request := client.Request{Method: method, Path: usersPath + "/" + subpath, Timed: true}
	return do[api.User](ctx, c, request, body)
}
