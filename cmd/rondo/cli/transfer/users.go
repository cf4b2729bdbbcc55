package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/backup"
	"github.com/rondodb/rondo/cmd/rondo/cli/backup/store"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// readUsers reads the users of the cluster with their password hashes.
func readUsers(ctx context.Context, c *client.Client) ([]api.User, error) {
	var answer *api.Users
	err := retry(ctx, maxAttempts, func() (err error) {
		answer, err = admin.UsersWithHashes(ctx, c)
		return err
	})
	if isForbidden(err) {
		return nil, shell.Fail(shell.ExitFailure, err, "--users needs an admin: rondo user set NAME --admin")
	}
	if err != nil {
		return nil, fmt.Errorf("read users: %w", err)
	}
	return answer.Users, nil
}

// restoreUsers creates the users of a backup that the cluster lacks. It never changes an existing
// user: that could bring back a password that was replaced, or lock out the admin who restores.
// Users that cannot be created are reported and counted, so that the keys are still restored.
func (x *restorer) restoreUsers(ctx context.Context, s *shell.Session, r *backup.Reader) error {
	users, err := r.Users(ctx)
	if errors.Is(err, store.ErrUnreadable) {
		return shell.Fail(shell.ExitFailure, err, adviceUnreadable)
	}
	if err != nil {
		return shell.Fail(shell.ExitFailure, err, "leave out --users, or choose another backup with --at")
	}
	c, err := s.Dial(1)
	if err != nil {
		return err
	}
	defer c.Close()
	present, err := readUsers(ctx, c)
	if err != nil {
		return err
	}
	exists := map[string]bool{}
	for _, u := range present {
		exists[u.Name] = true
	}
	var restored, existing, expired int
	for _, u := range users {
		if exists[u.Name] {
			existing++
			continue
		}
		if u.Expires != nil && u.Expires.Before(time.Now()) {
			expired++
			continue
		}
		if x.dry {
			restored++
			continue
		}
		err := addUser(ctx, c, u)
		if err == nil {
			restored++
			continue
		}
		if errors.Is(err, errUserExists) {
			existing++
			continue
		}
		if ctx.Err() != nil || client.IsTemporary(err) {
			// The other users and the keys would fail in the same way.
			return fmt.Errorf("restore user %s: %w", u.Name, err)
		}
		s.Note("user %s: %v", u.Name, err)
		x.failedUsers++
	}
	did := "restored"
	if x.dry {
		did = "would restore"
	}
	summary := fmt.Sprintf("%s %s; skipped %d that exist and %d that have expired\n", did, shell.Plural(restored, "user"), existing, expired)
	return s.Say(summary)
}

// errUserExists means that somebody else has created the user during the restore.
var errUserExists = errors.New("the user exists")

// addUser creates a user with its password hash.
func addUser(ctx context.Context, c *client.Client, u api.User) error {
	change := api.UserChange{Grants: u.Grants, Expires: u.Expires, PasswordHash: &u.PasswordHash}
	err := retry(ctx, maxAttempts, func() error {
		_, err := admin.AddUser(ctx, c, u.Name, change)
		return err
	})
	var problem *client.Error
	if !errors.As(err, &problem) || problem.Code != api.CodeConflict {
		return err
	}
	// An attempt whose answer was lost may have created the user. Then it has the saved hash.
	present, err := readUsers(ctx, c)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(present, func(other api.User) bool { return other.Name == u.Name })
	if i < 0 {
		return problem
	}
	if present[i].PasswordHash != u.PasswordHash {
		return errUserExists
	}
	return nil
}
