// Package auth defines the users of the HTTP API, their passwords and their grants, and decides
// whether a user may perform an action. It knows nothing of HTTP.
//
// The members of a cluster agree on one List of users, which stores only hashes of passwords.
// Passwords are generated, never chosen: each has 256 random bits, so an unsalted SHA-256 is enough to
// protect it. Those from provisioning files must look as if they were generated; see strength.go.
//
// grant.go has the permissions, user.go a user and its passwords, access_key.go the access keys of
// DynamoDB's API, list.go the list of all users, and wire.go its encoding.
package auth

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
)

// Action is what a grant permits. The zero value permits nothing.
type Action uint8

// The actions. Their numbers are stored.
const (
	Read    Action = iota + 1 // read keys and their values
	Write                     // write keys; includes Read
	Observe                   // read the state of nodes and of the cluster, but no values
	Admin                     // everything
	Manage                    // create, configure and drop a bucket or table; includes Write
)

var actionNames = [...]string{Read: "read", Write: "write", Observe: "observe", Admin: "admin", Manage: "manage"}

// String returns the name of the action in a grant.
func (a Action) String() string {
	if !a.isValid() {
		return "nothing"
	}
	return actionNames[a]
}

func (a Action) isValid() bool { return a >= Read && a <= Manage }

func (a Action) appliesToKeys() bool { return a == Read || a == Write || a == Manage }

// includes reports whether a grant of this action also permits another action on the same keys.
func (a Action) includes(other Action) bool {
	switch a {
	case Manage:
		return other.appliesToKeys()
	case Write:
		return other == Write || other == Read
	}
	return a == other
}

// Grant permits an action. Read and Write may be restricted to a bucket, and to a key prefix in it.
// Manage may be restricted only to a bucket.
type Grant struct {
	Action Action
	Bucket string // "" means all buckets
	Prefix string // "" means all keys
}

// maxPrefix limits the key prefix of a grant, in bytes.
const maxPrefix = 1024

var errGrantSyntax = errors.New("a grant is one of: read BUCKET, read BUCKET/PREFIX, the same with write, manage BUCKET, observe, admin; BUCKET may be *")

// ParseGrant parses a grant such as "read carts", "write orders/eu/", "read *", "observe" or "admin".
func ParseGrant(text string) (Grant, error) {
	grant, err := splitGrant(text)
	if err == nil {
		err = cmp.Or(grant.checkCommonMistakes(), grant.validate())
	}
	if err != nil {
		return Grant{}, fmt.Errorf("grant %q: %w", text, err)
	}
	return grant, nil
}

// splitGrant splits the text of a grant into its fields, without validating bucket and prefix.
func splitGrant(text string) (Grant, error) {
	name, target, hasTarget := strings.Cut(text, " ")
	index := slices.Index(actionNames[:], name)
	if index < int(Read) {
		return Grant{}, errGrantSyntax
	}
	action := Action(index)
	if hasTarget != action.appliesToKeys() {
		return Grant{}, errGrantSyntax
	}
	if !hasTarget || target == "*" {
		return Grant{Action: action}, nil
	}

	bucket, prefix, hasPrefix := strings.Cut(target, "/")
	if bucket == "" {
		return Grant{}, errGrantSyntax
	}
	if hasPrefix && prefix == "" {
		return Grant{}, errors.New("the prefix is empty: to grant access to the whole bucket, omit the slash")
	}
	return Grant{Action: action, Bucket: bucket, Prefix: prefix}, nil
}

// checkCommonMistakes rejects wildcards and lists, which would not mean what their author intends, and
// buckets that no client can use.
func (g Grant) checkCommonMistakes() error {
	switch {
	case strings.Contains(g.Bucket, ","):
		return errors.New("a grant names one bucket: give one grant for each")
	case strings.Contains(g.Bucket, "*"):
		return errors.New("bucket names have no wildcards: name one bucket, or * alone for all keys of all buckets")
	case strings.Contains(g.Prefix, "*"):
		prefix, _, _ := strings.Cut(g.Prefix, "*")
		intended := Grant{Action: g.Action, Bucket: g.Bucket, Prefix: prefix}
		return fmt.Errorf("prefixes have no wildcards: %q covers all keys with that prefix", intended)
	case g.Bucket == ".", g.Bucket == "..":
		return errors.New("no bucket can be named . or ..: name one bucket, or * for all")
	}
	return nil
}

// validate checks the invariants of a stored grant.
func (g Grant) validate() error {
	hasBucket := g.Bucket != ""
	switch {
	case !g.Action.isValid():
		return errGrantSyntax
	case hasBucket && !g.Action.appliesToKeys(), !hasBucket && g.Prefix != "":
		return errGrantSyntax
	case hasBucket && (len(g.Bucket) > api.MaxBucketName || !hasOnlyNameChars(g.Bucket, "._-")):
		return fmt.Errorf("a bucket name may have at most %d bytes, and contain only A-Z a-z 0-9 . _ -", api.MaxBucketName)
	case g.Action == Manage && g.Prefix != "":
		return errors.New("manage applies to a whole bucket: omit the prefix, or grant write")
	case len(g.Prefix) > maxPrefix || !utf8.ValidString(g.Prefix):
		return fmt.Errorf("a prefix must be valid UTF-8 of at most %d bytes", maxPrefix)
	}
	return nil
}

// String returns the grant in the syntax of ParseGrant.
func (g Grant) String() string {
	if !g.Action.appliesToKeys() {
		return g.Action.String()
	}
	text := g.Action.String() + " " + cmp.Or(g.Bucket, "*")
	if g.Prefix != "" {
		text += "/" + g.Prefix
	}
	return text
}

// allows reports whether the grant permits an action on a key. Every authorization decision ends here.
// bucket and key are ignored for actions that do not apply to keys.
func (g Grant) allows(action Action, bucket, key string) bool {
	if g.Action == Admin {
		return true
	}
	if !action.appliesToKeys() {
		return g.Action == action
	}
	includesBucket := g.Bucket == "" || g.Bucket == bucket
	return g.Action.includes(action) && includesBucket && strings.HasPrefix(key, g.Prefix)
}

func compareGrants(a, b Grant) int {
	return cmp.Or(
		cmp.Compare(a.Action, b.Action),
		cmp.Compare(a.Bucket, b.Bucket),
		cmp.Compare(a.Prefix, b.Prefix),
	)
}

// hasOnlyNameChars reports whether name is not empty, and consists of ASCII letters, digits and the
// characters in punctuation.
func hasOnlyNameChars(name, punctuation string) bool {
	for _, c := range name {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		case strings.ContainsRune(punctuation, c):
		default:
			return false
		}
	}
	return name != ""
}
