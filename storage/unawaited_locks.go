package storage

import (
	"sync"
	"time"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// unawaitedLocks remembers since when keys have had a lock with register.Lock.Unawaited. Watchers hear of
// those writes only at their release. The zero value is ready to use. It is safe for concurrent use.
type unawaitedLocks struct {
	mu    sync.Mutex
	since map[ring.Key]time.Time
}

// update records that one object has replaced another.
func (u *unawaitedLocks) update(key ring.Key, old, next vclock.Object) {
	if !old.IsLocked() && !next.IsLocked() {
		return
	}
	isUnawaited := register.HasUnawaitedLock(next)

	u.mu.Lock()
	defer u.mu.Unlock()
	if !isUnawaited {
		delete(u.since, key)
		return
	}
	if u.since == nil {
		u.since = map[ring.Key]time.Time{}
	}
	u.since[key] = time.Now()
}

// OverdueLocks returns the keys that have had a lock with register.Lock.Unawaited for some time. It omits locks
// from before the store was opened.
func (o *Objects) OverdueLocks(age time.Duration) (keys []ring.Key) {
	o.unawaited.mu.Lock()
	defer o.unawaited.mu.Unlock()
	for key, since := range o.unawaited.since {
		if time.Since(since) >= age {
			keys = append(keys, key)
		}
	}
	return keys
}
