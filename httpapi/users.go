package httpapi

import (
	"bytes"
	"slices"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/quota"
	"github.com/rondodb/rondo/ring"
)

// userCache holds the decoded users of one layout. It is immutable.
type userCache struct {
	layout   *ring.Layout
	list     *auth.List // the same pointer for as long as the users are unchanged; sessions compare it
	keyUsers int        // users with access to any key; all anonymous clients count as one
}

// userList returns the users of a layout.
func (s *Server) userList(layout *ring.Layout) *auth.List { return s.loadUsers(layout).list }

// loadUsers returns the users of a layout. It decodes them only if they have changed since the last
// call.
func (s *Server) loadUsers(layout *ring.Layout) *userCache {
	cached := s.users.Load()
	if cached != nil && cached.layout == layout {
		return cached
	}

	next := &userCache{layout: layout}
	encoded := layout.Part(ring.Users)
	if cached != nil && bytes.Equal(cached.layout.Part(ring.Users), encoded) {
		next.list = cached.list
	} else {
		next.list = s.decodeUsers(encoded)
		s.quotas.RetainAccounts(func(name string) bool {
			_, exists := next.list.User(name)
			return exists || name == s.anonymous.Name
		})
	}
	next.keyUsers = s.countKeyUsers(next.list)
	s.users.Store(next)
	return next
}

// decodeUsers decodes a user list. The node has validated it before, so it should not fail. If it
// does, the result is an empty list, which denies access rather than guessing.
func (s *Server) decodeUsers(encoded []byte) *auth.List {
	list, err := auth.Decode(encoded)
	if err != nil {
		s.config.Logger.Error("cannot decode the user list; only admin can log in", "error", err)
		list, _ = auth.Decode(nil)
	}
	return list
}

func (s *Server) countKeyUsers(list *auth.List) int {
	count := 0
	if hasKeyAccess(s.anonymous) {
		count++
	}
	for _, user := range list.Users() {
		if hasKeyAccess(&user) {
			count++
		}
	}
	return count
}

// hasKeyAccess reports whether a user may read or write any key.
func hasKeyAccess(user *auth.User) bool {
	return slices.ContainsFunc(user.Grants, func(grant auth.Grant) bool { return grant.Action != auth.Observe })
}

// quotaAccount returns the quota account of a user. It returns nil for those who may use the node's
// limits in full: admins, and a user who has no other users to leave room for.
func (s *Server) quotaAccount(user *auth.User, users *userCache) *quota.Account {
	others := users.keyUsers
	if hasKeyAccess(user) {
		others--
	}
	if others == 0 || user.IsAllowed(auth.Admin, "", "") {
		return nil
	}
	return s.quotas.Account(user.Name)
}
