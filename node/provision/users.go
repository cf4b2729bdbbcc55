package provision

import (
	"errors"
	"maps"
	"slices"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/ring"
)

// maxRevoked limits userRecord.Revoked.
const maxRevoked = 32

// userRecord is what files have done to one user. Its passwords are digests; see ledger.passwordDigest.
type userRecord struct {
	// Owned means that files have created the user, and so may remove it.
	Owned bool `json:"owned,omitempty"`
	// Listed means that a provisioning file has listed the user, and not just --admin-password-file.
	Listed bool `json:"listed,omitempty"`

	Latest    string   `json:"latest,omitempty"`    // the last password from a file; "" once files have removed the user
	Passwords []string `json:"passwords,omitempty"` // those that files have set or replaced; none is applied again
	Revoked   []string `json:"revoked,omitempty"`   // the latest that the API has revoked, which may yet turn up in a file

	// Withdrawn lists those grants in ledger.Users that the user no longer has from a file.
	Withdrawn []string `json:"withdrawn,omitempty"`
}

// passwordDigest identifies a user's password. It is salted, and unlike the user's hash it is too short to
// unmask an access key.
func (l *ledger) passwordDigest(user auth.User) string {
	return digest(l.layout.ClusterID(), user.Name, user.PasswordHash())
}

// userRecord returns a copy of a user's record. A ledger of directory format 11 has only grants. A user without
// a record therefore counts as created by files if it has no other grants.
func (l *ledger) userRecord(users *auth.List, name string) userRecord {
	record, recorded := l.edits.Users[name]
	if recorded {
		record.Withdrawn = slices.Clone(record.Withdrawn)
		return record
	}
	user, exists := users.User(name)
	applied, wasApplied := l.Users[name]
	hasOtherGrants := slices.ContainsFunc(user.Grants, func(grant auth.Grant) bool { return !slices.Contains(applied, grant.String()) })
	return userRecord{Owned: exists && wasApplied && !hasOtherGrants}
}

// CheckNotBlanked returns an error if a node's provisioning file is blank but last listed users. A failed write
// leaves such a file, and restoring it would not bring the passwords back. layout is the stored one, or nil.
func (s *Spec) CheckNotBlanked(layout *ring.Layout, self ring.NodeID) error {
	if !s.isBlank || layout == nil {
		return nil
	}
	applied, err := readLedger(layout)
	if err != nil {
		return err
	}
	for name := range applied.edits.newEdit(layout, self).previous.Passwords {
		if name != auth.AdminName {
			return errors.New(`--provision-file (RONDO_PROVISION_FILE) is empty, but listed users before: restore it; or, to remove them all, write "users: {}" to it`)
		}
	}
	return nil
}

// removeUnlisted returns the users without what files have created and no longer list.
func (l *ledger) removeUnlisted(users *auth.List, spec *Spec, e *edit) (*auth.List, error) {
	isRollback := l.edits.isRollback(e)
	for _, name := range slices.Sorted(maps.Keys(l.Users)) {
		if l.isSilentAbout(spec, name) {
			continue
		}
		record := l.userRecord(users, name)
		user, exists := users.User(name)
		grants := slices.Clone(user.Grants)
		for _, grant := range l.Users[name] {
			hasGrant := func(v version) bool { return slices.Contains(v.Grants[name], grant) }
			if !slices.Contains(record.Withdrawn, grant) && e.removes(hasGrant, isRollback) {
				record.Withdrawn = append(record.Withdrawn, grant)
				grants = slices.DeleteFunc(grants, func(g auth.Grant) bool { return g.String() == grant })
			}
		}

		hasUser := func(v version) bool { return v.Passwords[name] != "" }
		isOwned := record.Owned || name == auth.AdminName // which cannot stay without its grant
		switch {
		case exists && isOwned && e.removes(hasUser, isRollback):
			record.Owned = false
			record.Latest = ""
			record.Passwords = withItem(record.Passwords, l.passwordDigest(user))
			users = users.Without(name)
		case len(grants) < len(user.Grants):
			var err error
			if users, err = users.With(user.WithGrants(grants, user.Expires)); err != nil {
				return nil, err
			}
		}
		l.edits.Users[name] = record
	}
	return users, nil
}

// isSilentAbout reports whether the absence of a user from a Spec does not mean that it was deleted.
func (l *ledger) isSilentAbout(spec *Spec, name string) bool {
	if _, declared := spec.users.User(name); declared {
		return false
	}
	isFromFlag := name == auth.AdminName && !l.edits.Users[name].Listed
	return isFromFlag || !spec.hasFile || spec.mentioned[name]
}

// applyUser records a declared user, and returns the list with whatever is new about that user. If it
// fails, it records nothing.
func (l *ledger) applyUser(users *auth.List, declared auth.User, e *edit, isRollback bool) (*auth.List, error) {
	name := declared.Name
	record := l.userRecord(users, name)
	user, exists := users.User(name)
	setsPassword := l.choosePassword(&record, users, declared, e)
	if setsPassword {
		user.Name = name
		var err error
		if user, err = user.WithPasswordHash(declared.PasswordHash()); err != nil {
			return nil, err
		}
	}

	applied := l.Users[name]
	isCreated := setsPassword && !exists
	grants := slices.Clone(user.Grants)
	for _, grant := range declared.Grants {
		text := grant.String()
		isRestored := slices.Contains(record.Withdrawn, text) && e.restores(name, text, isRollback)
		if slices.Contains(applied, text) && !isRestored && !isCreated {
			continue
		}
		applied = withItem(applied, text)
		record.Withdrawn = slices.DeleteFunc(record.Withdrawn, func(other string) bool { return other == text })
		if !record.Owned && slices.Contains(user.Grants, grant) {
			record.Withdrawn = append(record.Withdrawn, text) // it comes from the API, so no file may remove it
		}
		grants = append(grants, grant)
	}

	if setsPassword || exists && len(grants) > len(user.Grants) {
		var err error
		if users, err = users.With(user.WithGrants(grants, user.Expires)); err != nil {
			return nil, err
		}
	}
	l.Users[name] = applied
	l.edits.Users[name] = record
	return users, nil
}

// choosePassword reports whether the declared password takes effect, and updates the record.
func (l *ledger) choosePassword(record *userRecord, users *auth.List, declared auth.User, e *edit) bool {
	user, exists := users.User(declared.Name)
	_, wasApplied := l.Users[declared.Name]
	password := l.passwordDigest(declared)
	isCurrent := exists && user.PasswordHash() == declared.PasswordHash()
	isFirst := len(record.Passwords) == 0
	wasUsed := slices.Contains(record.Passwords, password) || slices.Contains(record.Revoked, password)
	passwordIn := func(v version) string { return v.Passwords[declared.Name] }
	same, different := e.votes(passwordIn)

	takesEffect := false
	switch {
	case isCurrent && !isFirst: // perhaps the API's, saved to the file
		record.Latest = password
		return false
	case isCurrent:
		record.Owned = record.Owned || wasApplied
	case isFirst && exists: // nothing says which of the two is newer; see checkPassword
		record.Passwords = []string{l.passwordDigest(user)}
	case isFirst:
		takesEffect = !wasApplied // otherwise the API has removed the user
	case !wasUsed && (e.continuesFrom(record.Latest, passwordIn) || same > different):
		takesEffect = true
		if exists {
			record.Passwords = withItem(record.Passwords, l.passwordDigest(user))
		}
	default:
		return false
	}
	record.Owned = record.Owned || takesEffect && !exists
	record.Latest = password
	record.Passwords = withItem(record.Passwords, password)
	return takesEffect
}

// checkPassword returns an error if a declared password is not in effect, unless the API has replaced it.
func (l *ledger) checkPassword(users *auth.List, declared auth.User) error {
	record := l.edits.Users[declared.Name]
	user, exists := users.User(declared.Name)
	switch {
	case !exists && record.Latest == "":
		return errors.New("a provisioning file has removed the user, and an old password never returns")
	case exists && user.PasswordHash() != declared.PasswordHash() && slices.Contains(record.Passwords, l.passwordDigest(user)):
		return errors.New("the user has another password, which may be newer than the one in this node's file")
	}
	return nil
}

// UserParts returns the parts of a layout with which the API replaces its users. They also record what that
// revokes, so that no file brings it back.
func UserParts(layout *ring.Layout, encodedUsers []byte) (map[ring.Part][]byte, error) {
	next, err := auth.Decode(encodedUsers)
	if err != nil {
		return nil, err
	}
	return ledgerUpdate(func(l *ledger, users *auth.List) (*auth.List, error) {
		for name, record := range l.edits.Users {
			before, existed := users.User(name)
			after, exists := next.User(name)
			if existed && after.PasswordHash() != before.PasswordHash() {
				record.Revoked = appendBounded(record.Revoked, l.passwordDigest(before), maxRevoked)
			}
			if existed && !exists { // a later user of this name does not belong to the files
				record.Owned = false
				record.Withdrawn = l.Users[name]
			}
			l.edits.Users[name] = record
		}
		return next, nil
	}).parts(layout)
}

// withItem returns a list that contains the item. It does not modify its argument.
func withItem(list []string, item string) []string {
	if slices.Contains(list, item) {
		return list
	}
	return append(slices.Clip(list), item)
}
