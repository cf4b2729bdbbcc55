// Package quota tracks the resources of each user who has a quota, so that one user cannot starve the
// others.
//
// An Account tracks the user's watched buckets and queries of all nodes. Concurrent requests and their
// memory are counted by package budget instead, under the name that Account.User returns.
package quota

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum/request"
)

// anonymousName stands for all anonymous clients in a budget.Limit, where "" is exempt. No user can have
// this name.
const anonymousName = "(anonymous)"

// watchedBucket is the unit that watch.MaxBuckets limits.
type watchedBucket struct {
	name  string
	scope watch.OwnerScope
}

// bucketWatchers counts the watchers of each bucket. It has no zero entries. Tracker.bucketsMu guards it.
type bucketWatchers map[watchedBucket]int

// Account is the usage of a user who must leave room for others. Wherever an *Account is passed, nil
// stands for a user who may use the node's limits in full.
type Account struct {
	user           string
	watchers       bucketWatchers
	clusterQueries chan struct{} // a semaphore
}

// NewUnverifiedAccount returns the account for requests whose user has not been verified yet.
func NewUnverifiedAccount() *Account { return &Account{user: "(unverified)"} }

// User returns the name under which package budget counts the account's requests: "" if a is nil.
func (a *Account) User() string {
	if a == nil {
		return ""
	}
	return a.user
}

// MaxClusterQueries is how many requests of one user may be asking all nodes at the same time.
const MaxClusterQueries = 4

// BeginClusterQuery admits a request that asks every node, and so costs as much as one request to each.
// It waits while the user has MaxClusterQueries of them, and returns an "overloaded" error if ctx ends
// first. After a success, the caller must call EndClusterQuery.
func (a *Account) BeginClusterQuery(ctx context.Context) error {
	if a == nil {
		return nil
	}
	select {
	case a.clusterQueries <- struct{}{}:
		return nil
	case <-ctx.Done():
		return request.OverloadedError(fmt.Sprintf("%d queries of all nodes for this user", MaxClusterQueries))
	}
}

// EndClusterQuery undoes BeginClusterQuery.
func (a *Account) EndClusterQuery() {
	if a != nil {
		<-a.clusterQueries
	}
}

// Tracker holds the accounts of all users of one node. The zero value is ready, and it is safe for
// concurrent use.
type Tracker struct {
	accounts sync.Map // user name -> *Account

	bucketsMu sync.Mutex     // guards watchers, here and in all accounts
	watchers  bucketWatchers // of all users together
}

// Account returns the account of a user, and creates it if necessary.
func (t *Tracker) Account(user string) *Account {
	account, found := t.accounts.Load(user)
	if !found {
		account, _ = t.accounts.LoadOrStore(user, &Account{
			user:           cmp.Or(user, anonymousName),
			clusterQueries: make(chan struct{}, MaxClusterQueries),
		})
	}
	return account.(*Account)
}

// RetainAccounts drops the accounts of all users for which keep returns false.
func (t *Tracker) RetainAccounts(keep func(user string) bool) {
	for user := range t.accounts.Range {
		if !keep(user.(string)) {
			t.accounts.Delete(user)
		}
	}
}

// AcquireBucketWatch counts one more watcher of a bucket, or returns an "overloaded" error if the user
// already has a fair share of the watched buckets. watch.Hub enforces the limit for all users
// together, and also counts a bucket once for each scope. After a success, the caller must call
// ReleaseBucketWatch.
func (t *Tracker) AcquireBucketWatch(account *Account, name string, scope watch.OwnerScope) error {
	bucket := watchedBucket{name: name, scope: scope}
	t.bucketsMu.Lock()
	defer t.bucketsMu.Unlock()

	if account != nil {
		own := len(account.watchers)
		free := watch.MaxBuckets - len(t.watchers)
		isNew := t.watchers[bucket] == 0
		if isNew && !budget.IsFairShare(own, 1, free) {
			return request.OverloadedError(fmt.Sprintf("%d watched buckets for this user", own))
		}
		account.watchers.add(bucket, 1)
	}
	t.watchers.add(bucket, 1)
	return nil
}

// ReleaseBucketWatch undoes AcquireBucketWatch.
func (t *Tracker) ReleaseBucketWatch(account *Account, name string, scope watch.OwnerScope) {
	bucket := watchedBucket{name: name, scope: scope}
	t.bucketsMu.Lock()
	defer t.bucketsMu.Unlock()

	if account != nil {
		account.watchers.add(bucket, -1)
	}
	t.watchers.add(bucket, -1)
}

func (w *bucketWatchers) add(bucket watchedBucket, delta int) {
	if *w == nil {
		*w = bucketWatchers{}
	}
	(*w)[bucket] += delta
	if (*w)[bucket] == 0 {
		delete(*w, bucket)
	}
}
