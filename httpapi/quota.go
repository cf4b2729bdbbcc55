package httpapi

import (
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/rondodb/rondo/httpapi/auth"
	"github.com/rondodb/rondo/httpapi/watch"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
)

// Users share a node's limits by one rule: a user may hold at most as much as remains free. One
// user thus gets half of a limit, and a second one half of the rest. These are the dynamic
// thresholds of Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet
// switches" (1998).

// slot is a kind of request whose number is limited.
type slot int

const (
	requestSlot  slot = iota // client requests in flight
	emptyingSlot             // requests that delete many keys
	watcherSlot              // requests that wait for changes
	slotKinds
)

// usage is what one user, or all users together, hold of a node's limits.
type usage struct {
	slots   [slotKinds]atomic.Int64
	watched map[string]int // watchers by bucket; guarded by Server.watchedMu
}

// quota is the usage of a user who has to leave room for others.
type quota struct {
	usage
	memory budget.Account
}

// usesKeys reports whether a user has access to any key.
func usesKeys(u *auth.User) bool {
	return slices.ContainsFunc(u.Grants, func(g auth.Grant) bool { return g.Action != auth.Observe })
}

// countKeyUsers returns how many users have access to keys. Anonymous clients count as one.
func (s *Server) countKeyUsers(list *auth.List) int {
	n := 0
	if usesKeys(s.anonymous) {
		n++
	}
	for _, u := range list.Users() {
		if usesKeys(&u) {
			n++
		}
	}
	return n
}

// quotaOf returns a user's quota, or nil if the user may use the limits in full: admins, and users
// with nobody to leave room for.
func (s *Server) quotaOf(u *auth.User, known *knownUsers) *quota {
	others := known.keyUsers
	if usesKeys(u) {
		others--
	}
	if others == 0 || u.May(auth.Admin, "", "") {
		return nil
	}
	q, found := s.quotas.Load(u.Name)
	if !found {
		q, _ = s.quotas.LoadOrStore(u.Name, new(quota))
	}
	return q.(*quota)
}

// forgetQuotas drops the quotas of removed users.
func (s *Server) forgetQuotas(list *auth.List) {
	for name := range s.quotas.Range {
		if _, exists := list.User(name.(string)); !exists && name != s.anonymous.Name {
			s.quotas.Delete(name)
		}
	}
}

// withinQuota reports whether a user may hold own of total. The first one is always allowed.
func withinQuota(own, total, limit int64) bool { return own == 1 || own <= limit-total }

// acquire takes one of limit slots. what names them in the error. Unless there is one, release must
// follow.
func (x *request) acquire(kind slot, limit int, what string) error {
	total := x.used.slots[kind].Add(1)
	var own int64
	if x.quota != nil {
		own = x.quota.slots[kind].Add(1)
	}
	if total > int64(limit) {
		x.release(kind)
		return quorum.Overloaded(fmt.Sprintf("%d %s", limit, what))
	}
	if !withinQuota(own, total, int64(limit)) {
		x.release(kind)
		return quorum.Overloaded(fmt.Sprintf("%d %s for this user", own-1, what))
	}
	return nil
}

func (x *request) release(kind slot) {
	x.used.slots[kind].Add(-1)
	if x.quota != nil {
		x.quota.slots[kind].Add(-1)
	}
}

// acquireBucket counts the request's bucket as watched. Unless there is an error, releaseBucket
// must follow. The hub enforces the limit for all users together.
func (x *request) acquireBucket() error {
	x.watchedMu.Lock()
	defer x.watchedMu.Unlock()
	if x.quota != nil {
		own := len(x.quota.watched)
		isNew := x.used.watched[x.bucket] == 0
		if isNew && !withinQuota(int64(own+1), int64(len(x.used.watched)+1), watch.MaxBuckets) {
			return quorum.Overloaded(fmt.Sprintf("%d watched buckets for this user", own))
		}
		x.quota.addWatchers(x.bucket, 1)
	}
	x.used.addWatchers(x.bucket, 1)
	return nil
}

func (x *request) releaseBucket() {
	x.watchedMu.Lock()
	defer x.watchedMu.Unlock()
	if x.quota != nil {
		x.quota.addWatchers(x.bucket, -1)
	}
	x.used.addWatchers(x.bucket, -1)
}

func (u *usage) addWatchers(bucket string, n int) {
	if u.watched == nil {
		u.watched = map[string]int{}
	}
	u.watched[bucket] += n
	if u.watched[bucket] == 0 {
		delete(u.watched, bucket)
	}
}
