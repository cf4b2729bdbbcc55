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
)

// UserCounts counts the users of a restore.
type UserCounts struct {
	Restored int // created, or would be in a dry run
	Existing int
	Expired  int
	Failed   int
}

// readUsers returns the users of the cluster with their password hashes.
func (e Engine) readUsers(ctx context.Context) ([]api.User, error) {
	var response *api.Users
	err := retry(ctx, maxAttempts, func() (err error) {
		response, err = admin.UsersWithHashes(ctx, e.Client)
		return err
	})
	if isForbidden(err) {
		return nil, withAdvice(err, e.Terms.Users+" needs an admin: "+e.Terms.GrantAdmin)
	}
	if err != nil {
		return nil, fmt.Errorf("read users: %w", err)
	}
	return response.Users, nil
}

// restoreUsers creates the users of a backup that the cluster does not have. It never changes an
// existing user, which could bring back a rotated password, or lock out the admin who is restoring.
// Users that cannot be created are reported and counted, so that the keys are still restored.
func (r *Restore) restoreUsers(ctx context.Context) error {
	terms := r.engine.Terms
	saved, err := r.reader.Users(ctx)
	if errors.Is(err, store.ErrUnreadable) {
		return withAdvice(err, unreadableAdvice)
	}
	if errors.Is(err, backup.ErrWrongIdentity) {
		return err // the keys cannot be read either
	}
	if err != nil {
		return withAdvice(err, fmt.Sprintf("omit %s, or choose another backup with %s; %s shows which ones have users", terms.Users, terms.SelectBackup, terms.ListBackups))
	}
	current, err := r.engine.readUsers(ctx)
	if err != nil {
		return err
	}
	exists := map[string]bool{}
	for _, user := range current {
		exists[user.Name] = true
	}

	var counts UserCounts
	for _, user := range saved {
		switch {
		case exists[user.Name]:
			counts.Existing++
			continue
		case user.Expires != nil && user.Expires.Before(time.Now()):
			counts.Expired++
			continue
		case r.options.DryRun:
			counts.Restored++
			continue
		}

		err := r.engine.addUser(ctx, user)
		switch {
		case err == nil:
			counts.Restored++
		case errors.Is(err, errUserExists):
			counts.Existing++
		case ctx.Err() != nil || client.IsTemporary(err):
			// The other users and the keys would fail in the same way.
			return fmt.Errorf("restore user %s: %w", user.Name, err)
		default:
			r.failedUsers = append(r.failedUsers, fmt.Errorf("user %s: %w", user.Name, err))
			counts.Failed++
		}
	}
	r.users = &counts
	return nil
}

// errUserExists means that another client has created the user during the restore.
var errUserExists = errors.New("the user exists")

// addUser creates a user with the saved password hash.
func (e Engine) addUser(ctx context.Context, user api.User) error {
	change := api.UserChange{Grants: user.Grants, Expires: user.Expires, PasswordHash: &user.PasswordHash}
	addErr := retry(ctx, maxAttempts, func() error {
		_, err := admin.AddUser(ctx, e.Client, user.Name, change)
		return err
	})
	if !hasCode(addErr, api.CodeConflict) {
		return addErr
	}

	// An attempt whose response was lost may have created the user, who then has the saved hash.
	current, err := e.readUsers(ctx)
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
