package bulk

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
)

// UserCounts counts the users that a restore has not created.
type UserCounts struct {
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

// readSavedUsers returns the users in the backup. It fails if the client may not create users.
func (r *Restore) readSavedUsers(ctx context.Context) ([]api.User, error) {
	terms := r.engine.Terms
	saved, err := r.reader.Users(ctx)
	if errors.Is(err, store.ErrUnreadable) {
		return nil, withAdvice(err, unreadableAdvice)
	}
	if errors.Is(err, backup.ErrWrongIdentity) {
		return nil, err // the keys cannot be read either
	}
	if err != nil {
		return nil, withAdvice(err, fmt.Sprintf("omit %s, or choose another backup with %s; %s shows which ones have users", terms.Users, terms.SelectBackup, terms.ListBackups))
	}
	if _, err := r.engine.readUsers(ctx); err != nil {
		return nil, err
	}
	return saved, nil
}

// restoreUsers creates the saved users that the cluster does not have. It never changes an existing
// user, which could bring back a rotated password, or lock out the admin who is restoring. Users that
// cannot be created are reported and counted, so that the others are still restored.
func (r *Restore) restoreUsers(ctx context.Context, saved []api.User) error {
	current, err := r.engine.readUsers(ctx)
	if err != nil {
		return err
	}
	exists := map[string]bool{}
	for _, user := range current {
		exists[user.Name] = true
	}

	hasNewUsers := slices.ContainsFunc(saved, func(user api.User) bool { return !exists[user.Name] })
	if hasNewUsers && r.options.Bucket != "" && !r.options.DryRun {
		if err := r.initOtherBuckets(ctx); err != nil {
			return err
		}
	}

	var counts UserCounts
	for _, user := range saved {
		switch {
		case exists[user.Name]:
			counts.Existing++
			continue
		case user.Expires != nil && user.Expires.Before(r.engine.now()):
			counts.Expired++
			continue
		case r.options.DryRun:
			r.createdUsers = append(r.createdUsers, user.Name)
			continue
		}

		err := r.engine.addUser(ctx, user)
		switch {
		case err == nil:
			r.createdUsers = append(r.createdUsers, user.Name)
		case errors.Is(err, errUserExists):
			counts.Existing++
		case ctx.Err() != nil || client.IsTemporary(err):
			// The other users would fail in the same way.
			return fmt.Errorf("restore user %s: %w", user.Name, err)
		default:
			r.failedUsers = append(r.failedUsers, fmt.Errorf("user %s: %w", user.Name, err))
			counts.Failed++
		}
	}
	r.users = &counts
	return nil
}

// initOtherBuckets gives the unused buckets that were not selected their saved settings. Otherwise a write
// by a restored user would fix the defaults, and prevent a later restore. Writes do not create tables.
func (r *Restore) initOtherBuckets(ctx context.Context) error {
	existing, err := r.engine.listBucketsBeforeCreating(ctx, r.backup.Buckets)
	if err != nil {
		return err
	}
	current := existing.All()
	for _, name := range slices.Sorted(maps.Keys(r.backup.Buckets)) {
		saved := r.backup.Buckets[name]
		if _, exists := current[name]; exists || saved.Table != nil {
			continue
		}
		_, err := r.engine.initBucketSettings(ctx, admin.RestoreBucketSettings, name, saved, "the backup")
		if err != nil && !isBucketUsed(err) { // a used bucket keeps its settings
			return err
		}
	}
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
