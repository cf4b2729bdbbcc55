package bulk

import (
	"context"
	"fmt"
	"net/http"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
)

// writeUsers adds the users to the backup, sealed by a node. Password hashes are stored unsealed only on
// request, and only if the backup is encrypted or the node cannot seal them.
func (b *Backup) writeUsers(ctx context.Context) error {
	e := b.engine
	var sealed *api.SealedUsers
	err := retry(ctx, maxAttempts, func() (err error) {
		sealed, err = admin.SealUsers(ctx, e.Client)
		return err
	})

	var obstacle string
	switch {
	case err == nil:
		err = b.writer.AddSealedUsers(ctx, api.SealedUsers{Sealed: sealed.Sealed, Fingerprint: sealed.Fingerprint})
		if err != nil || !b.options.Users || !b.options.Recipients.Encrypts() {
			return err
		}
	case hasCode(err, api.CodeConflict):
		obstacle = "the cluster has no secret (--secret-file, RONDO_SECRET_FILE)"
	case hasStatus(err, http.StatusNotFound):
		obstacle = "the node has not been upgraded yet"
	default:
		return fmt.Errorf("read users: %w", err)
	}

	if !b.options.Users {
		if hasCode(err, api.CodeConflict) { // an old node does not say whether there are users
			b.writer.MarkUsersOmitted()
		}
		e.warnf("the backup lacks the users, which cannot be sealed because %s; to store their password hashes unsealed, use %s", obstacle, e.Terms.BackUpUsers)
		return nil
	}
	if !b.options.Recipients.Encrypts() {
		e.warnf("anyone who can read the backup can read the users' password hashes, which cannot be sealed because %s", obstacle)
	}
	users, err := e.readUsers(ctx)
	if err != nil {
		return err
	}
	return b.writer.AddUsers(ctx, users.Users)
}
