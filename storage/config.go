// Package storage keeps one node's objects, hints and settings in a goleveldb database, and reports
// accurately what is on disk. It knows nothing of other nodes.
//
// It guarantees:
//
//   - A write that has returned survives a process crash, because the kernel has the record. A
//     write confirmed by Sync survives power loss. One fsync of the journal serves all waiting
//     callers (group commit). goleveldb syncs neither a journal that it rotates out nor the
//     directory that names the new one; package disk does both.
//   - No record of a later journal is written before the earlier journals are synced. A crash
//     therefore loses only the newest unsynced writes, never one in the middle.
//   - Every object carries an xxhash64 on top of the database's own checksums. A damaged object is
//     an error, never "not found".
//   - All damage is handled the same way. The store records it outside the database and reports it
//     (Broken). The next Open repairs the database in place and leaves out what is damaged (package
//     recovery). A failed read is not damage (damage.go).
//   - A store that has lost data, or whose directory is a copy, casts no votes for a replica group
//     until the group has synced with its other owners (Votes).
//   - The volume never fills up. The store first refuses client writes and hints, then repairs. It
//     accepts them again once there is room (Full).
//   - A failed fsync is final, because the kernel may have dropped the pages: the store refuses all
//     writes until it is reopened (Rebello et al., "Can Applications Recover from fsync Failures?",
//     ATC 2020). Reads continue.
//   - The incarnation (the actor of every dot made here) is reused only after a clean Close of a
//     healthy store whose files have not changed since. Otherwise the store takes a new one, so no
//     dot is ever issued twice.
//   - The object cache is never older than the database.
//
// Every key starts with one byte that names its key space (records.go). The keys of objects and
// hints continue with the token, so a partition is one contiguous range.
package storage

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/cache"
)

const defaultCache = 128 << 20 // bytes

// Config configures a store. Every field except Dir has a usable zero value.
type Config struct {
	Dir string // data directory, created if it does not exist
	// this process had it open before, so a missing directory means an unmounted volume
	Again  bool
	Logger *slog.Logger // nil: no logging
	// CacheBytes limits the object cache and its index, which lie outside the Go heap. Default 128
	// MiB, at least 1 MiB; negative disables the cache. The indexes of tables may take four
	// times as much of the heap, or 32 MiB if that is more.
	CacheBytes  int64
	WriteBuffer int // size of a memory table, of which up to three exist; default 32 MiB
	// Reserve is how many bytes of the volume client writes leave free (ErrFull). Default
	// 2*WriteBuffer plus 5% of the volume, but at most a quarter of the volume.
	Reserve int64
	// HintLimit limits the bytes of hints for one node (ErrHintLimit). Default 1 GiB, but at most a
	// tenth of the volume.
	HintLimit int64
	// LastWriteWins reports whether a bucket keeps only the newest sibling. It is called for every
	// write and must be fast. nil: no bucket does.
	LastWriteWins func(bucket string) bool
	// Replicas returns the replica count of a bucket, 1 to 7, which together with the partition
	// determines an object's replica group. Any other value means that the count is unknown, and
	// the last known one stays in effect. It is called for every write and must be fast. nil:
	// always 3.
	Replicas func(bucket string) int
	// Overtaken is called with each register of which Merge has refused a version, because of what
	// this store has promised. Expired is called with each register whose value has expired. In
	// both cases, its holder must write it again. They must not block. nil: nobody does.
	Overtaken, Expired func(key ring.Key)
	// Vanished is called when objects have vanished from the open store, before their groups lose
	// their votes. Copies that they get from then on may be such as Promise has forbidden. nil:
	// there are no registers.
	Vanished func() error
	// Changed is called after each write that may change what readers see of a key, while its lock
	// is held, so it must be fast. What repair brings to a group without a vote is not reported:
	// its other owners have reported it. nil: nobody wants to know.
	Changed func(bucket, name string)
	Now     func() time.Time // wall clock for expiry; nil: time.Now
	// Backend replaces the files in Dir/db, for tests. The caller closes it.
	Backend storage.Storage

	room     func() (free, total int64, err error) // free space, for tests
	gapAfter time.Duration                         // negative = at once, for tests
}

func (c *Config) validate() error {
	if c.Dir == "" {
		return errors.New("data directory is not set")
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.LastWriteWins == nil {
		c.LastWriteWins = func(string) bool { return false }
	}
	if c.Replicas == nil {
		c.Replicas = func(string) int { return usualReplicas }
	}
	if c.Changed == nil {
		c.Changed = func(string, string) {}
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	switch {
	case c.CacheBytes == 0:
		c.CacheBytes = defaultCache
	case c.CacheBytes > cache.Largest:
		return fmt.Errorf("object cache of %d bytes: at most %d can be used", c.CacheBytes,
			int64(cache.Largest))
	case c.CacheBytes > 0:
		c.CacheBytes = max(c.CacheBytes, cache.Smallest)
	}
	c.gapAfter = cmp.Or(c.gapAfter, gapAfter)
	if c.WriteBuffer == 0 {
		c.WriteBuffer = 32 << 20
	}
	if c.WriteBuffer < 0 || c.Reserve < 0 || c.HintLimit < 0 {
		return fmt.Errorf("negative size: write buffer %d, reserve %d, hints %d", c.WriteBuffer,
			c.Reserve, c.HintLimit)
	}
	return nil
}
