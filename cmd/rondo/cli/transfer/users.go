package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// readUsers returns the users of the cluster with their password hashes.
func readUsers(ctx context.Context, c *client.Client) ([]api.User, error) {
	var response *api.Users
	err := retry(ctx, maxAttempts, func() (err error) {
		response, err = admin.UsersWithHashes(ctx, c)
		return err
	})
	if isForbidden(err) {
		return nil, shell.ErrorWithExitCode(shell.ExitFailure, err, "--users needs an admin: rondo user set NAME --admin")
	}
	if err != nil {
		return nil, fmt.Errorf("read users: %w", err)
	}
	return response.Users, nil
}

// restoreUsers creates the users of a backup that the cluster does not have. It never changes an
// existing user, which could bring back a rotated password, or lock out the admin who is restoring.
// Users that cannot be created are reported and counted, so that the keys are still restored.
func (r *restorer) restoreUsers(ctx context.Context, s *shell.Session, reader *backup.Reader) error {
	saved, err := reader.Users(ctx)
	if errors.Is(err, store.ErrUnreadable) {
		return shell.ErrorWithExitCode(shell.ExitFailure, err, adviceUnreadable)
	}
	if err != nil {
		return shell.ErrorWithExitCode(shell.ExitFailure, err, "omit --users, or choose another backup with --at; rondo backup list shows which ones have users")
	}
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()
	current, err := readUsers(ctx, c)
	if err != nil {
		return err
	}
	exists := map[string]bool{}
	for _, user := range current {
		exists[user.Name] = true
	}

	var restored, existing, expired int
	for _, user := range saved {
		switch {
		case exists[user.Name]:
			existing++
			continue
		case user.Expires != nil && user.Expires.Before(time.Now()):
			expired++
			continue
		case r.dryRun:
			restored++
			continue
		}

		err := addUser(ctx, c, user)
		switch {
		case err == nil:
			restored++
		case errors.Is(err, errUserExists):
			existing++
		case ctx.Err() != nil || client.IsTemporary(err):
			// The other users and the keys would fail in the same way.
			return fmt.Errorf("restore user %s: %w", user.Name, err)
		default:
			s.Logf("user %s: %v", user.Name, err)
			r.failedUsers++
		}
	}
	return s.PrintText(fmt.Sprintf("%s %s; skipped %d that exist and %d that have expired\n", r.summaryVerb(), shell.Plural(restored, "user"), existing, expired))
}

// errUserExists means that another client has created the user during the restore.
var errUserExists = errors.New("the user exists")

// addUser creates a user with the saved password hash.
func addUser(ctx context.Context, c *client.Client, user api.User) error {
	change := api.UserChange{Grants: user.Grants, Expires: user.Expires, PasswordHash: &user.PasswordHash}
	addErr := retry(ctx, maxAttempts, func() error {
		_, err := admin.AddUser(ctx, c, user.Name, change)
		return err
	})
	if !hasCode(addErr, api.CodeConflict) {
		return addErr
	}

	// An attempt whose response was lost may have created the user, who then has the saved hash.
	current, err := readUsers(ctx, c)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(current, func(other api.User) bool { return other.Name == user.Name })
	if i < 0 {
		return addErr
	}
	if current[i].PasswordHash != user.PasswordHash {
		return errUserExists
	}
	return nil
}
