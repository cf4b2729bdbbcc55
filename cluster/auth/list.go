package auth

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// MaxUsers limits the users of a cluster.
const MaxUsers = 10_000

// List holds all users of a cluster. It is immutable, and thus safe for concurrent use. The zero
// value is an empty list.
type List struct {
	users          []User              // sorted by name
	byPasswordHash map[hash]credential // current passwords, and previous ones with a grace period
}

// credential is one password of a user.
type credential struct {
	user    *User
	expires time.Time // zero means never
}

// newList takes ownership of users, which must be sorted by name.
func newList(users []User) *List {
	list := &List{users: users, byPasswordHash: make(map[hash]credential, len(users))}
	for i := range users {
		user := &users[i]
		list.byPasswordHash[user.passwordHash] = credential{user: user, expires: user.Expires}
		if user.OldPasswordExpires.IsZero() {
			continue
		}

		expires := user.OldPasswordExpires
		if !user.Expires.IsZero() && user.Expires.Before(expires) {
			expires = user.Expires
		}
		list.byPasswordHash[user.oldPasswordHash] = credential{user: user, expires: expires}
	}
	return list
}

// Users returns all users, sorted by name. The caller must not modify them.
func (l *List) Users() []User { return l.users }

// User returns the user with a name, and whether there is one.
func (l *List) User(name string) (User, bool) {
	index, found := l.search(name)
	if !found {
		return User{}, false
	}
	return l.users[index], true
}

// search returns the index at which a name is, or would be inserted.
func (l *List) search(name string) (index int, found bool) {
	return slices.BinarySearchFunc(l.users, name, func(user User, name string) int {
		return cmp.Compare(user.Name, name)
	})
}

// Authenticate returns the user with a name and a password, or nil. If name is "", the password alone
// identifies the user. The caller must check expires, which is zero if the password never expires.
func (l *List) Authenticate(name, password string) (user *User, expires time.Time) {
	match, found := l.byPasswordHash[hashPassword(password)]
	if !found || (name != "" && name != match.user.Name) {
		return nil, time.Time{}
	}
	return match.user, match.expires
}

// With returns a copy of the list in which a user is added or replaced. It returns an error if the user
// is invalid or shares a password with another, or if a limit would be exceeded.
func (l *List) With(user User) (*List, error) {
	if err := user.validate(); err != nil {
		return nil, err
	}
	if other := l.userSharingPassword(user); other != nil {
		return nil, fmt.Errorf("user %s would have the same password as user %s", user.Name, other.Name)
	}
	if size := encodedSize(user); size > maxEncodedUser {
		return nil, fmt.Errorf("user %s takes %d bytes, but the limit is %d: use fewer or shorter grants", user.Name, size, maxEncodedUser)
	}

	users := slices.Clone(l.users)
	index, exists := l.search(user.Name)
	switch {
	case exists:
		users[index] = user
	case len(users) < MaxUsers:
		users = slices.Insert(users, index, user)
	default:
		return nil, fmt.Errorf("the cluster has reached its limit of %d users", len(users))
	}
	return newList(users), nil
}

// userSharingPassword returns another user of the list who has the current or the previous password of
// user, or nil. There must be none, because a password alone identifies its user.
func (l *List) userSharingPassword(user User) *User {
	hashes := []hash{user.passwordHash}
	if !user.OldPasswordExpires.IsZero() {
		hashes = append(hashes, user.oldPasswordHash)
	}
	for _, passwordHash := range hashes {
		if match, found := l.byPasswordHash[passwordHash]; found && match.user.Name != user.Name {
			return match.user
		}
	}
	return nil
}

// Without returns a copy of the list without the named user.
func (l *List) Without(name string) *List {
	users := slices.DeleteFunc(slices.Clone(l.users), func(user User) bool { return user.Name == name })
	return newList(users)
}
