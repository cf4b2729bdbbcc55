// Package quota divides a node's concurrency limits among its users, so that one user cannot starve
// the others.
//
// There is one rule: a user may hold at most as much as remains free. The first user thus gets half
// of a limit, and the second one half of the rest. These are the dynamic thresholds of Choudhury and
// Hahne, "Dynamic queue length thresholds for shared-memory packet switches" (1998).
package quota

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum/request"
)

// Resource is a kind of request whose concurrency is limited.
type Resource int

// The limited resources.
const (
	Requests       Resource = iota // client requests in flight
	PrefixDeletes                  // requests that delete all keys with a prefix
	Watchers                       // watch streams and long polls
	PipelinedCalls                 // calls on pipelines, until their responses are written
	Transfers                      // exports and imports
	resourceCount
)

// String returns the name of the resource in error messages.
func (r Resource) String() string {
	switch r {
	case PrefixDeletes:
		return "concurrent deletes by prefix"
	case Transfers:
		return "concurrent exports and imports"
	case Watchers:
		return "watchers"
	case PipelinedCalls:
		return "pipelined calls"
	}
	return "requests in flight"
}

// watchedBucket is the unit that watch.MaxBuckets limits.
type watchedBucket struct {
	name  string
	scope watch.OwnerScope
}

// usage counts what one user, or all users together, currently hold.
type usage struct {
	slots            [resourceCount]atomic.Int64
	watchersByBucket map[watchedBucket]int // guarded by Tracker.bucketsMu; has no zero entries
}

// Account is the usage of a user who must leave room for others. Wherever an *Account is passed, nil
// stands for a user who may use the node's limits in full.
type Account struct {
	usage

	// Memory is the user's part of the node's memory budget.
	Memory budget.Account

	clusterQueries chan struct{} // a semaphore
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

// Tracker counts the usage of all users of one node. The zero value is ready, and it is safe for
// concurrent use.
type Tracker struct {
	total     usage
	accounts  sync.Map   // user name -> *Account
	bucketsMu sync.Mutex // guards watchersByBucket, in total and in all accounts
}

// Account returns the account of a user, and creates it if necessary.
func (t *Tracker) Account(user string) *Account {
	account, found := t.accounts.Load(user)
	if !found {
		account, _ = t.accounts.LoadOrStore(user, &Account{clusterQueries: make(chan struct{}, MaxClusterQueries)})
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

// InUse returns how many slots of a resource all users hold together.
func (t *Tracker) InUse(resource Resource) int64 {
	return t.total.slots[resource].Load()
}

// Acquire takes one of the limit slots of a resource, or returns an "overloaded" error. It never
// blocks. After a success, the caller must call Release.
func (t *Tracker) Acquire(account *Account, resource Resource, limit int) error {
	total := t.total.slots[resource].Add(1)
	var own int64
	if account != nil {
		own = account.slots[resource].Add(1)
	}

	if total > int64(limit) {
		t.Release(account, resource)
		return request.OverloadedError(fmt.Sprintf("%d %s", limit, resource))
	}
	if !isWithinFairShare(own, total, int64(limit)) {
		t.Release(account, resource)
		return request.OverloadedError(fmt.Sprintf("%d %s for this user", own-1, resource))
	}
	return nil
}

// Release returns a slot that Acquire has taken.
func (t *Tracker) Release(account *Account, resource Resource) {
	t.total.slots[resource].Add(-1)
	if account != nil {
		account.slots[resource].Add(-1)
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
		own := int64(len(account.watchersByBucket))
		total := int64(len(t.total.watchersByBucket))
		isNew := t.total.watchersByBucket[bucket] == 0
		if isNew && !isWithinFairShare(own+1, total+1, watch.MaxBuckets) {
			return request.OverloadedError(fmt.Sprintf("%d watched buckets for this user", own))
		}
		account.addWatchers(bucket, 1)
	}
	t.total.addWatchers(bucket, 1)
	return nil
}

// ReleaseBucketWatch undoes AcquireBucketWatch.
func (t *Tracker) ReleaseBucketWatch(account *Account, name string, scope watch.OwnerScope) {
	bucket := watchedBucket{name: name, scope: scope}
	t.bucketsMu.Lock()
	defer t.bucketsMu.Unlock()

	if account != nil {
		account.addWatchers(bucket, -1)
	}
	t.total.addWatchers(bucket, -1)
}

func (u *usage) addWatchers(bucket watchedBucket, delta int) {
	if u.watchersByBucket == nil {
		u.watchersByBucket = map[watchedBucket]int{}
	}
	u.watchersByBucket[bucket] += delta
	if u.watchersByBucket[bucket] == 0 {
		delete(u.watchersByBucket, bucket)
	}
}

// isWithinFairShare reports whether a user may hold own slots while total of limit slots are in use. A
// user's first slot is always allowed.
func isWithinFairShare(own, total, limit int64) bool {
	return own == 1 || own <= limit-total
}
