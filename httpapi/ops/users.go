package ops

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/ring"
)

// UserNameFromPath returns the user name in the path of a request under /v1/users/.
func UserNameFromPath(r *http.Request) string { return decodedPathValue(r, "name") }

// decodedPathValue returns the part of a request's path that matches a placeholder of its route.
func decodedPathValue(r *http.Request, placeholder string) string {
	name := r.PathValue(placeholder)
	if r.URL.RawPath == "" { // the router has matched the decoded path
		return name
	}
	decoded, err := url.PathUnescape(name)
	if err != nil {
		return name // no name or ID has a percent sign
	}
	return decoded
}

// WhoAmI responds with the user of the request. Without credentials, the name is empty and the grants
// are those of anonymous clients.
func (s *Service) WhoAmI(c *call.Call) error {
	user := formatUser(c.User, c.Now())
	user.MaxValue = s.config.MaxValue
	return c.Response.SendJSON(http.StatusOK, user)
}

// ListUsersQuery holds the parameters of Service.ListUsers.
type ListUsersQuery struct {
	withHashes bool // include password hashes, for an export
}

// ParseListUsersQuery parses the parameters of Service.ListUsers.
func ParseListUsersQuery(c *call.Call) ListUsersQuery {
	query := ListUsersQuery{withHashes: c.Query.Bool("hashes")}
	c.ParseTimeout()
	c.LogDetails.ExportsHashes = query.withHashes
	return query
}

// ListUsers responds with all stored users. They include admin only if it has a stored password.
func (s *Service) ListUsers(c *call.Call, query ListUsersQuery) error {
	if err := s.requireRing(); err != nil {
		return err
	}
	response := api.Users{Users: s.formatUsers(query)}
	if query.withHashes {
		response.Removed = auth.RemovedNames(s.config.Node.Layout().Part(ring.RemovedUsers))
	}
	return c.Response.SendJSON(http.StatusOK, response)
}

func (s *Service) formatUsers(query ListUsersQuery) []api.User {
	users := []api.User{}
	for _, user := range s.config.Users(s.config.Node.Layout()).Users() {
		formatted := formatUser(&user, s.config.Now())
		if query.withHashes {
			formatted.PasswordHash = user.PasswordHash()
		}
		users = append(users, formatted)
	}
	return users
}

// UserInput is the input of Service.GetUser and Service.RemoveUser.
type UserInput struct {
	name string
}

func (in *UserInput) readRequest(c *call.Call) error {
	in.name = UserNameFromPath(c.Request)
	if c.IsWrite() {
		// Admins who change their own user still need the response, which may have a new password.
		c.Hooks.DisableRevocation()
	}
	return nil
}

// GetUser returns one user.
func (s *Service) GetUser(_ context.Context, in UserInput) (api.User, error) {
	user, exists := s.config.Users(s.config.Node.Layout()).User(in.name)
	if !exists {
		return api.User{}, userNotFound(in.name)
	}
	return formatUser(&user, s.config.Now()), nil
}

// GrantsInput is the input of Service.AddUser and Service.SetGrants.
type GrantsInput struct {
	UserInput
	grants       []auth.Grant
	expires      time.Time // zero means never
	passwordHash *string   // an exported hash that replaces the password, or nil
}

func (in *GrantsInput) readRequest(c *call.Call) error {
	const usage = `a user is a JSON object such as {"grants":["write carts","read orders/eu/"],"expires":"2027-01-01T00:00:00Z"}`
	var body api.UserChange
	if err := c.ReadJSON(&body, usage); err != nil {
		return err
	}
	if body.Grants == nil {
		return problem.Invalid("grants are missing: %s", usage)
	}
	for _, text := range body.Grants {
		grant, err := auth.ParseGrant(text)
		if err != nil {
			return problem.Invalid("%v", err)
		}
		in.grants = append(in.grants, grant)
	}

	if body.Expires != nil {
		in.expires = *body.Expires
		if in.expires.Before(c.Now()) {
			return problem.Invalid("expires %s is in the past", in.expires.Format(time.RFC3339))
		}
		if in.expires.UTC().Year() > 9999 { // no response could show it
			return problem.Invalid("expires is after the year 9999 in UTC: omit it if the user never expires")
		}
	}
	in.passwordHash = body.PasswordHash
	return in.UserInput.readRequest(c)
}

// applyTo returns the user with the requested grants, expiry and password hash.
func (in *GrantsInput) applyTo(user auth.User) (auth.User, error) {
	user = user.WithGrants(in.grants, in.expires)
	if in.passwordHash == nil {
		return user, nil
	}
	user, err := user.WithPasswordHash(*in.passwordHash)
	if err != nil {
		return user, problem.Invalid("%v", err)
	}
	return user, nil
}

// AddUser creates a user. The response has a generated password, unless the request has a password
// hash.
func (s *Service) AddUser(ctx context.Context, in GrantsInput) (api.User, error) {
	if err := auth.CheckNewUserName(in.name); err != nil {
		return api.User{}, problem.Invalid("%v", err)
	}
	return s.updateUser(ctx, in.name, func(user auth.User, exists bool) (auth.User, string, error) {
		if exists {
			return user, "", problem.Reject(api.CodeConflict, "user %[1]s already exists: PUT /v1/users/%[1]s (rondo user set) changes its grants, and PUT /v1/users/%[1]s/password (rondo user password) resets its password", user.Name)
		}
		user, password := user.WithRandomPassword(time.Time{})
		if in.passwordHash != nil {
			password = "" // applyTo replaces it
		}
		user, err := in.applyTo(user)
		return user, password, err
	})
}

// SetGrants replaces the grants and the expiry of a user.
func (s *Service) SetGrants(ctx context.Context, in GrantsInput) (api.User, error) {
	return s.updateUser(ctx, in.name, func(user auth.User, exists bool) (auth.User, string, error) {
		if !exists {
			return user, "", userNotFound(user.Name)
		}
		user, err := in.applyTo(user)
		return user, "", err
	})
}

// RotatePasswordInput is the input of Service.RotatePassword.
type RotatePasswordInput struct {
	UserInput
	graceEnd time.Time // until when the old password remains valid; zero means not at all
}

func (in *RotatePasswordInput) readRequest(c *call.Call) error {
	const usage = `use {"keep":"24h"} to keep the current password valid for that long, or {}`
	var body struct {
		Keep string `json:"keep"`
	}
	if err := c.ReadJSON(&body, usage); err != nil {
		return err
	}

	if body.Keep != "" {
		grace, err := api.ParseDuration(body.Keep)
		if err != nil || grace < 0 {
			return problem.Invalid("keep=%s is not a valid duration; %s", problem.QuoteInput(body.Keep), usage)
		}
		if grace > 0 {
			in.graceEnd = c.Now().Add(grace)
		}
	}
	return in.UserInput.readRequest(c)
}

// RotatePassword generates a new password for a user.
func (s *Service) RotatePassword(ctx context.Context, in RotatePasswordInput) (api.User, error) {
	return s.updateUser(ctx, in.name, func(user auth.User, exists bool) (auth.User, string, error) {
		if !exists {
			return user, "", userNotFound(user.Name)
		}
		user, password := user.WithRandomPassword(in.graceEnd)
		return user, password, nil
	})
}

// RemoveUser removes a user. When it returns, all reachable nodes reject that user.
func (s *Service) RemoveUser(ctx context.Context, in UserInput) (api.User, error) {
	var removed auth.User
	err := s.updateUserList(ctx, func(users *auth.List) (*auth.List, error) {
		user, exists := users.User(in.name)
		if !exists {
			return nil, userNotFound(in.name)
		}
		removed = user
		return users.Without(removed.Name), nil
	})
	if err != nil {
		return api.User{}, err
	}

	response := formatUser(&removed, s.config.Now())
	response.Unreachable = s.awaitPropagation(ctx)
	return response, nil
}

// userUpdate computes the next state of a user. password is the one that it has generated, or "". It
// is called again if another proposal is committed instead.
type userUpdate func(user auth.User, exists bool) (next auth.User, password string, err error)

// updateUser commits a change of one user, and waits until all reachable nodes have it.
func (s *Service) updateUser(ctx context.Context, name string, update userUpdate) (api.User, error) {
	var updated auth.User
	var password string
	err := s.updateUserList(ctx, func(users *auth.List) (*auth.List, error) {
		user, exists := users.User(name)
		user.Name = name
		var err error
		updated, password, err = update(user, exists)
		if err != nil {
			return nil, err
		}
		next, err := users.With(updated)
		if err != nil {
			return nil, problem.Invalid("%v", err)
		}
		return next, nil
	})
	if err != nil {
		return api.User{}, err
	}

	response := formatUser(&updated, s.config.Now())
	response.Password = password
	if password != "" && name != auth.AdminName { // admin has no access key
		response.AccessKey, err = auth.AccessKey(name, password)
		if err != nil {
			return api.User{}, err
		}
	}
	response.Unreachable = s.awaitPropagation(ctx)
	return response, nil
}

// updateUserList commits a change of the user list. update may be called several times.
func (s *Service) updateUserList(ctx context.Context, update func(*auth.List) (*auth.List, error)) error {
	return s.config.Ring.ChangePart(ctx, ring.Users, func(current []byte) ([]byte, error) {
		users, err := auth.Decode(current)
		if err != nil {
			return nil, err
		}
		users, err = update(users)
		if err != nil {
			return nil, err
		}
		encoded := users.Encode()
		if _, err := auth.Decode(encoded); err != nil { // it would take every node out of service
			return nil, err
		}
		return encoded, nil
	})
}

// formatUser converts a user, without credentials, to the API's type.
func formatUser(user *auth.User, now time.Time) api.User {
	formatted := api.User{Name: user.Name, Grants: []string{}}
	for _, grant := range user.Grants {
		formatted.Grants = append(formatted.Grants, grant.String())
	}
	if !user.Expires.IsZero() {
		formatted.Expires = &user.Expires
	}
	if !user.OldPasswordExpires.IsZero() && now.Before(user.OldPasswordExpires) {
		formatted.OldPasswordUntil = &user.OldPasswordExpires
	}
	return formatted
}

func userNotFound(name string) error {
	if name == auth.AdminName {
		return problem.Reject(api.CodeUserNotFound, `admin is built in and cannot be shown or changed: its password comes from the cluster secret. To log in as an admin, use --admin-password-file (RONDO_ADMIN_PASSWORD_FILE), or create a user with POST /v1/users/NAME {"grants":["admin"]} (rondo user add NAME --admin)`)
	}
	return problem.Reject(api.CodeUserNotFound, "there is no user %s", problem.QuoteInput(name))
}
