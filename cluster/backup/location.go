package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup/store"
)

// LocationOptions says who opens a location.
type LocationOptions struct {
	// Lineage identifies the cluster. It may be nil with Force, if only Delete and Keep are used.
	Lineage LineageFunc
	// Force opens a location that belongs to another cluster. Only Claim takes it over.
	Force bool
	// IsJob means that the cluster runs no other job, so whatever earlier jobs have left can be removed.
	IsJob bool
	// MinScrubBytes is how much Scrub verifies at least; 0 = 8 MiB. Tests lower it.
	MinScrubBytes int64
	// Now dates new backups; nil uses time.Now.
	Now func() time.Time
}

// Location is a store that one operation has opened for changes: to write, verify, keep, delete or prune
// backups. Its methods must be called from one goroutine, and it must be closed.
//
// Other processes of the same cluster may have it open too. They announce themselves with holds.
type Location struct {
	VerifiedBytes atomic.Int64 // read by Scrub so far; may be read at any time

	store   store.Store
	options LocationOptions
	lineage *api.Lineage
	claimed api.LineageMark // written by Claim; lineage may have later marks, which the store has never seen

	owner     *owner        // as last read or written; nil if there was none
	lease     *Lease        // nil until announce has succeeded
	clockSkew time.Duration // how far the store's clock is ahead of options.Now
	inventory inventory
	findings  *scrubRecord // nil until it is needed

	// hasLeftovers is set while this operation may have files that only pruning can remove.
	hasLeftovers bool

	mu          sync.Mutex // guards unpublished and hasLeftovers during uploads
	unpublished []string   // paths of the files that the current Writer has begun to write
}

// OpenLocation checks that a cluster may change a store, or fails with ErrNotOwner. It writes nothing.
func OpenLocation(ctx context.Context, s store.Store, options LocationOptions) (*Location, error) {
	if options.Now == nil {
		options.Now = time.Now
	}
	l := &Location{store: s, options: options}
	var err error
	l.owner, err = readOwner(ctx, s)
	isReplaceable := options.Force && errors.Is(err, store.ErrUnreadable)
	if err != nil && !isReplaceable {
		return nil, err
	}
	if l.owner == nil && !options.Force {
		if err := checkNotOnlyDataFiles(ctx, s); err != nil {
			return nil, err
		}
	}
	if options.Lineage == nil && options.Force {
		return l, nil
	}
	l.lineage, err = checkOwner(ctx, l.owner, options.Lineage)
	isOverridden := options.Force && errors.Is(err, ErrNotOwner)
	if err != nil && !isOverridden {
		return nil, err
	}
	return l, nil
}

// Claim records the cluster as the owner, and announces a backup to other processes. It must succeed before
// NewWriter is called. If the location is full, call Prune and try again.
func (l *Location) Claim(ctx context.Context) error {
	if err := l.announce(ctx); err != nil {
		return err
	}
	if !l.options.Force {
		if err := l.checkStillOwner(ctx); err != nil {
			return err
		}
	}
	claim := nextOwner(l.owner, l.lineage)
	if err := writeRecord(ctx, l.store, ownerPath, claim); err != nil {
		return err
	}
	l.owner = &claim
	l.claimed = claim.Mark
	return nil
}

// announce writes the hold of this operation, and reads the store's clock from it.
func (l *Location) announce(ctx context.Context) error {
	if l.lease != nil {
		return nil
	}
	lease, err := acquireLease(ctx, l.store, holdPath(l.writerKind(), rand.Text()))
	if err != nil {
		return err
	}
	l.lease = lease
	return l.readClock(ctx)
}

// readClock reads the store's clock from the hold of this operation, which must have just been written.
func (l *Location) readClock(ctx context.Context) error {
	holds, err := listHolds(ctx, l.store)
	for _, h := range holds {
		if l.isOwnHold(h) {
			l.clockSkew = h.Modified.Sub(l.options.Now())
		}
	}
	return err
}

func (l *Location) writerKind() holdKind {
	if l.options.IsJob {
		return holdJob
	}
	return holdCommand
}

// now returns the time by the store's clock or, until a file could be written, by options.Now.
func (l *Location) now() time.Time { return l.options.Now().Add(l.clockSkew) }

// checkStillOwner fails with ErrNotOwner if another cluster has claimed the location since it was opened.
func (l *Location) checkStillOwner(ctx context.Context) error {
	if l.options.Lineage == nil {
		return nil
	}
	current, err := readOwner(ctx, l.store)
	if err != nil || current == nil {
		return err
	}
	if current.isSameAs(l.owner) {
		return nil
	}
	lineage, err := checkOwner(ctx, current, l.options.Lineage)
	if err != nil {
		return err
	}
	l.lineage = lineage
	l.owner = current
	return nil
}

// putUnpublished stores a file that Discard removes, unless a manifest is published first. It is safe for
// concurrent use.
func (l *Location) putUnpublished(ctx context.Context, path string, content []byte) error {
	err := l.store.Put(ctx, path, content)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unpublished = append(l.unpublished, path) // even a failed request may have stored it
	if err != nil && ctx.Err() != nil {
		l.hasLeftovers = true // a cancelled upload may still arrive
	}
	return err
}

// Discard removes the files of a Writer that was aborted, even if ctx has ended. No other backup can need
// them, because their names are unique. Whatever it cannot remove is left to the next Prune.
func (l *Location) Discard(ctx context.Context) error {
	if len(l.unpublished) == 0 {
		return nil
	}
	cleanupCtx, cancel := cleanupContext(ctx)
	defer cancel()
	err := ForEachParallel(cleanupCtx, concurrency, l.unpublished, func(path string) error {
		return l.store.Remove(cleanupCtx, path)
	})
	l.unpublished = nil
	if err != nil {
		l.hasLeftovers = true
	}
	return err
}

// Close ends the operation, even if ctx has ended.
func (l *Location) Close(ctx context.Context) error {
	if l.lease == nil {
		return nil
	}
	if l.hasLeftovers {
		cleanupCtx, cancel := cleanupContext(ctx)
		defer cancel()
		if err := l.store.Put(cleanupCtx, holdPath(holdAbandoned, rand.Text()), holdContent); err != nil {
			l.lease.stopRenewing() // once it has expired, it has the same effect
			return err
		}
	}
	return l.lease.Release(ctx)
}
