package bulk

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/internal/humanize"
)

// UserCounts counts the users that a restore has not created.
type UserCounts struct {
	Existing int
	Expired  int
	Removed  int
	Failed   int
}

var (
	errNeedsAdmin = errors.New("only an admin may read and restore password hashes")

	// errUsersMissing does not keep a restore from writing the keys.
	errUsersMissing = errors.New("the users were not restored")
)

// readUsers returns the users of the cluster with their password hashes.
func (e Engine) readUsers(ctx context.Context) (users *api.Users, err error) {
	err = retry(ctx, maxAttempts, func() (err error) {
		users, err = admin.UsersWithHashes(ctx, e.Client)
		return err
	})
	if isForbidden(err) {
		return nil, withAdvice(fmt.Errorf("%w: %w", errNeedsAdmin, err), "use an admin: "+e.Terms.GrantAdmin)
	}
	if err != nil {
		return nil, fmt.Errorf("read users: %w", err)
	}
	return users, nil
}

// selectUsers returns the saved users that the restore should create if they are missing.
func (r *Restore) selectUsers(ctx context.Context) ([]api.User, error) {
	e := r.engine
	if r.options.Users {
		return r.readSavedUsers(ctx)
	}
	if r.options.SkipUsers || !r.options.isWhole() || r.backup.NoUsersExist {
		return nil, nil
	}
	lineage, err := e.Lineage(ctx)
	if err != nil {
		return nil, err
	}

	switch {
	case r.backup.BelongsTo(lineage): // it lacks only those of its users that it has removed
		if r.backup.SealedUsers != nil || r.backup.Users != nil {
			e.notef("the users in the backup are not restored, because it is of this cluster: to bring back removed ones, restore with %s", e.Terms.Users)
		}
	case r.backup.UsersOmitted:
		return nil, r.usersMissing(errors.New("the backup lacks them, because its cluster had no secret to seal them"), "create them with "+e.Terms.AddUser)
	case r.backup.SealedUsers != nil:
		users, err := r.unsealUsers(ctx)
		if err != nil && !errors.Is(err, errUsersMissing) {
			err = r.usersMissing(err, cmp.Or(AdviceOf(err), "try again, or choose another backup with "+e.Terms.SelectBackup))
		}
		return users, err
	case r.backup.Users != nil: // anyone who can write to the location could have added an admin to these
		e.warnf("the users in the backup are not restored: to create the missing ones, restore with %s", e.Terms.Users)
	default:
		e.notef("the backup was made without users")
	}
	return nil, nil
}

// usersMissing returns the error of a restore that can write the keys, but not the users.
func (r *Restore) usersMissing(cause error, remedy string) error {
	return withAdvice(fmt.Errorf("%w: %w", errUsersMissing, cause), remedy+"; to go on without them, repeat the restore with "+r.engine.Terms.SkipUsers)
}

// readSavedUsers returns the users in the backup. It fails if the client may not create users.
func (r *Restore) readSavedUsers(ctx context.Context) ([]api.User, error) {
	terms := r.engine.Terms
	advice := fmt.Sprintf("omit %s, or choose another backup with %s; %s shows which ones have users", terms.Users, terms.SelectBackup, terms.ListBackups)
	switch {
	case r.backup.NoUsersExist:
		return []api.User{}, nil
	case r.backup.Users == nil && r.backup.SealedUsers != nil:
		return r.unsealUsers(ctx)
	case r.backup.Users == nil:
		return nil, withAdvice(fmt.Errorf("the backup of %s was made without users", r.backup.Name()), advice)
	}

	saved, err := r.reader.Users(ctx)
	if errors.Is(err, store.ErrUnreadable) {
		return nil, withAdvice(err, unreadableAdvice)
	}
	if errors.Is(err, backup.ErrWrongIdentity) {
		return nil, err // the keys cannot be read either
	}
	if err != nil {
		return nil, withAdvice(err, advice)
	}
	if _, err := r.engine.readUsers(ctx); err != nil {
		return nil, err
	}
	return saved, nil
}

// unsealUsers returns the sealed users in the backup. It fails if the client may not create users.
func (r *Restore) unsealUsers(ctx context.Context) (users []api.User, err error) {
	e := r.engine
	if _, err := e.readUsers(ctx); err != nil {
		return nil, err
	}
	sealed, err := r.reader.SealedUsers(ctx)
	if errors.Is(err, store.ErrUnreadable) {
		return nil, withAdvice(err, unreadableAdvice)
	}
	if err != nil {
		return nil, err
	}
	remedy := "supply that secret with " + e.Terms.OldSecret
	if r.backup.Users != nil {
		remedy = "restore with " + e.Terms.Users + ", which needs no secret for this backup"
	}

	if r.options.OldSecret != nil {
		text, err := r.options.OldSecret.UnsealUsers(sealed.Sealed)
		if err != nil {
			return nil, r.usersMissing(fmt.Errorf("they are sealed with a cluster secret that the given file does not have, with the fingerprint %s", formatSetting(sealed.Fingerprint)), remedy)
		}
		err = json.Unmarshal(text, &users)
		return users, err
	}
	var response *api.Users
	err = retry(ctx, maxAttempts, func() (err error) {
		response, err = admin.UnsealUsers(ctx, e.Client, sealed)
		return err
	})
	switch {
	case hasCode(err, api.CodeConflict):
		return nil, r.usersMissing(fmt.Errorf("they are sealed with a cluster secret that this cluster does not have, with the fingerprint %s", formatSetting(sealed.Fingerprint)), remedy)
	case hasStatus(err, http.StatusNotFound):
		return nil, r.usersMissing(errors.New("the node cannot unseal them"), "upgrade it")
	case err != nil:
		return nil, fmt.Errorf("unseal users: %w", err)
	}
	return response.Users, nil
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
	for _, user := range current.Users {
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
		case !r.options.Users && slices.Contains(current.Removed, user.Name):
			counts.Removed++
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
	if counts.Removed > 0 {
		r.engine.warnf("skipped %s that this cluster has removed; to bring them back, restore with %s", humanize.Plural(counts.Removed, "user"), r.engine.Terms.Users)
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
	i := slices.IndexFunc(current.Users, func(other api.User) bool { return other.Name == user.Name })
	if i < 0 {
		return addErr
	}
	if current.Users[i].PasswordHash != user.PasswordHash {
		return errUserExists
	}
	return nil
}
