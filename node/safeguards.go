package node

import (
	"errors"
	"fmt"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/directory"
)

// ErrUnprotected is wrapped by the error of Open if the node has lost a setting that has protected its data.
var ErrUnprotected = errors.New("refusing to start without access control")

// keepSafeguards refuses settings that open the node to everybody by their mere absence, and otherwise records
// them for the next start. layout is the stored one, or nil.
func (in *instance) keepSafeguards(layout *ring.Layout) error {
	config := &in.config
	recorded := in.store.Safeguards()
	lacksSecret := config.SecretFile == "" && !config.Insecure
	opensByDefault := config.Anonymous == "auto" && config.anonymousAccess() == auth.Admin
	hasUsers := layout != nil && len(layout.Part(ring.Users)) > 0

	const secretAdvice = "restore the node's settings, with --secret-file (RONDO_SECRET_FILE); or, to run without a secret, start it once with --insecure (RONDO_INSECURE=true)"
	switch {
	case recorded == nil: // a new directory, or one of a release that kept no record
		if hasUsers && lacksSecret && opensByDefault {
			return fmt.Errorf("%w: the cluster in %s has users, but this node has no cluster secret: %s", ErrUnprotected, config.Data, secretAdvice)
		}
	case recorded.Secret && lacksSecret:
		return fmt.Errorf("%w: the node in %s last ran with a cluster secret: %s", ErrUnprotected, config.Data, secretAdvice)
	case recorded.LimitsAnonymous && opensByDefault:
		return fmt.Errorf("%w: the node in %s last ran with limited anonymous access: restore its setting --anonymous (RONDO_ANONYMOUS); or, to give full access to clients without a password, start it once with --anonymous admin", ErrUnprotected, config.Data)
	}

	return in.store.RecordSafeguards(directory.Safeguards{
		Secret:          config.SecretFile != "",
		LimitsAnonymous: config.Anonymous != "auto" && config.anonymousAccess() != auth.Admin,
	})
}
