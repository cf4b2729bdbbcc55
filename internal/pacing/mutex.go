package pacing

import (
	"sync"
	"sync/atomic"
)

// Mutex is for locks that are held during I/O. Its waiters block on a channel, because virtual time in
// tests does not advance while a goroutine waits for a sync.Mutex. The zero value is unlocked.
type Mutex struct {
	users   atomic.Int32 // the owner and the waiters
	once    sync.Once
	handoff chan struct{} // passes the lock to a waiter; created on the first contention
}

// Lock waits until the caller owns m.
func (m *Mutex) Lock() {
	if m.users.Add(1) > 1 {
		<-m.channel()
	}
}

// TryLock locks m if it is free, and reports whether it did.
func (m *Mutex) TryLock() bool { return m.users.CompareAndSwap(0, 1) }

// Unlock releases m, which must be locked.
func (m *Mutex) Unlock() {
	if m.users.Add(-1) > 0 {
		m.channel() <- struct{}{}
	}
}

func (m *Mutex) channel() chan struct{} {
	m.once.Do(func() { m.handoff = make(chan struct{}, 1) })
	return m.handoff
}
